//! Names that were written, against names that are known: the words in which an unknown one is refused.

/// `unknown trait type "scalar"; did you mean "scaler"? known: "annotations", "labels", "scaler"`
pub fn unknown(noun: &str, written: &str, known: &[&str]) -> String {
    let shown: String = written.chars().take(SHOWN_MAX).collect();
    let list = list(known);
    match nearest(&shown, known.iter().copied()) {
        Some(meant) => format!("unknown {noun} {shown:?}; did you mean {meant:?}? known: {list}"),
        None => format!("unknown {noun} {shown:?}; known: {list}"),
    }
}

/// `component type "helm" is not supported yet; supported: "k8s-objects", "webservice", "worker"`, of what KubeVela has.
pub fn unsupported(noun: &str, written: &str, known: &[&str]) -> String {
    format!("{noun} {written:?} is not supported yet; supported: {}", list(known))
}

/// The known label of clusters, or word for one, that the written one is a slip of.
pub fn nearest_label<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let known = ["cluster", "provider", "region", "zone"].into_iter().chain(known);
    nearest(written, known.filter(|label| *label != written))
}

/// `"Automatic", "Never"`.
pub fn list(known: &[&str]) -> String {
    known.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ")
}

/// Characters of a name that an error repeats.
const SHOWN_MAX: usize = 64;

/// The known name that the written one is a slip of: equal but for case, or one edit away, two in a long name. The work
/// does not grow with the length of the written name.
pub fn nearest<'a>(written: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let lower = |text: &str| text.chars().flat_map(char::to_lowercase).take(COMPARED_MAX).collect::<Vec<char>>();
    let written = lower(written);
    let near = known.into_iter().filter(|name| name.chars().count().abs_diff(written.len()) <= edits_max(name));
    near.filter_map(|name| Some((edits(&written, &lower(name), edits_max(name))?, name))).min().map(|(_, name)| name)
}

/// Characters of a name that are compared: more than the longest known name and its edits have.
const COMPARED_MAX: usize = 256;

/// Edits by which a name may be missed; of a single letter nothing would be left.
fn edits_max(name: &str) -> usize {
    match name.len() {
        ..=1 => 0,
        2..=7 => 1,
        _ => 2,
    }
}

/// Characters inserted, deleted, replaced, or swapped with their neighbour, if they are no more than `most`.
fn edits(left: &[char], right: &[char], most: usize) -> Option<usize> {
    let same = left.iter().zip(right).take_while(|(from, to)| from == to).count();
    let (left, right) = (&left[same..], &right[same..]);
    if left.is_empty() && right.is_empty() {
        return Some(0);
    }
    let most = most.checked_sub(1)?;
    let rest = |skipped: (usize, usize)| edits(left.get(skipped.0..)?, right.get(skipped.1..)?, most);
    let is_swap = matches!((left, right), ([a, b, ..], [c, d, ..]) if a == d && b == c);
    let swapped = is_swap.then_some((2, 2));
    [(1, 0), (0, 1), (1, 1)].into_iter().chain(swapped).filter_map(rest).min().map(|edits| edits + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_error_is_recognised_and_a_different_word_is_not() {
        let types = ["k8s-objects", "webservice", "worker"];
        let clusters = ["ap", "b", "eu", "eu-north-1", "us"];
        for (written, meant) in [
            ("webservce", Some("webservice")),
            ("WebService", Some("webservice")),
            ("k8s-object", Some("k8s-objects")),
            ("workers", Some("worker")),
            ("wroker", Some("worker")),
            ("ref-objects", None),
            ("webserver", None),
            ("submarine", None),
            ("", None),
            ("eur", Some("eu")),
            ("e", Some("eu")),
            ("EU", Some("eu")),
            ("eu-nroth-1", Some("eu-north-1")),
            ("mars", None),
            ("sa", None),
            ("c", None),
        ] {
            assert_eq!(nearest(written, types.into_iter().chain(clusters)), meant, "{written}");
        }
    }

    #[test]
    fn of_a_long_name_two_edits_are_a_slip() {
        let known = "requiredDuringSchedulingIgnoredDuringExecution";
        for (added, meant) in [("xx", Some(known)), ("xxx", None), (&*"x".repeat(1_000_000), None)] {
            assert_eq!(nearest(&format!("{known}{added}"), [known]), meant, "{} added", added.len());
        }
    }

    #[test]
    fn a_refusal_lists_what_there_is_and_repeats_no_more_than_a_line() {
        assert_eq!(unknown("trait type", "gateway", &["labels"]), r#"unknown trait type "gateway"; known: "labels""#);
        assert!(unknown("trait type", &"x".repeat(100_000), &["labels"]).len() < 200);
    }
}
