#!/usr/bin/env bash
# Provides `prometheus` and `promtool` for the end-to-end tests, and prints their paths, one on each line.
#
# Programs on PATH are used as they are. Otherwise the packages of Debian or Ubuntu are downloaded and unpacked into the
# cache of build.sh. That needs no root, installs nothing and starts no service.
set -euo pipefail

if type -P prometheus >/dev/null && type -P promtool >/dev/null; then
    type -P prometheus promtool
    exit
fi

cache=${HANSE_E2E_CACHE:-${XDG_CACHE_HOME:-${HOME:?is not set, set HANSE_E2E_CACHE}/.cache}/hanse/e2e}
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)
exec 9>"$cache/prometheus.lock"
flock 9

if [[ ! -d $cache/prometheus ]]; then
    if ! type -P apt-get >/dev/null; then
        echo "e2e tools: put prometheus and promtool on PATH (https://prometheus.io/download/)" >&2
        exit 1
    fi
    echo "e2e tools: unpacking the package prometheus into $cache/prometheus" >&2
    temporary=$(mktemp -d "$cache/unfinished.XXXXXX")
    trap 'rm -rf "$temporary"' EXIT
    cd "$temporary"
    # The package lists of the system may be missing or outdated, and only root can update them.
    mkdir -p lists/partial
    options=(-qq -o "Dir::State::Lists=$temporary/lists" -o "Dir::Cache=$temporary" -o "APT::Sandbox::User=$(id -un)")
    apt-get "${options[@]}" update >&2
    for program in prometheus promtool; do
        # Since Debian 13, promtool has a package of its own.
        if [[ -x root/usr/bin/$program ]]; then continue; fi
        apt-get "${options[@]}" download "$program" >&2
        dpkg-deb --extract "$program"_*.deb root
    done
    mv -T root/usr/bin "$cache/prometheus"
fi
printf '%s\n' "$cache"/prometheus/{prometheus,promtool}
