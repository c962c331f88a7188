#!/usr/bin/env bash
# packaged.sh PROGRAM…: provides programs for the end-to-end tests, and prints their paths, one on each line.
#
# Programs on PATH are used as they are. Otherwise their packages of Debian or Ubuntu are downloaded and unpacked into the
# cache of build.sh. That needs no root, installs nothing and starts no service.
set -euo pipefail

if (($(type -P "$@" | wc -l) == $#)); then
    type -P "$@"
    exit
fi

cache=${HANSE_E2E_CACHE:-${XDG_CACHE_HOME:-${HOME:?is not set, set HANSE_E2E_CACHE}/.cache}/hanse/e2e}
mkdir -p "$cache"
cache=$(cd "$cache" && pwd)
exec 9>"$cache/$1.lock"
flock 9

if [[ ! -d $cache/$1 ]]; then
    if ! type -P apt-get >/dev/null; then
        echo "e2e tools: put these programs on PATH: $*" >&2
        exit 1
    fi
    echo "e2e tools: unpacking the package $1 into $cache/$1" >&2
    temporary=$(mktemp -d "$cache/unfinished.XXXXXX")
    trap 'rm -rf "$temporary"' EXIT
    cd "$temporary"
    # The package lists of the system may be missing or outdated, and only root can update them.
    mkdir -p lists/partial
    options=(-qq -o "Dir::State::Lists=$temporary/lists" -o "Dir::Cache=$temporary" -o "APT::Sandbox::User=$(id -un)")
    apt-get "${options[@]}" update >&2
    for program in "$@"; do
        # Since Debian 13, promtool has a package of its own.
        if [[ -x root/usr/bin/$program ]]; then continue; fi
        apt-get "${options[@]}" download "$program" >&2
        dpkg-deb --extract "$program"_*.deb root
    done
    mv -T root/usr/bin "$cache/$1"
fi
for program in "$@"; do echo "$cache/$1/$program"; done
