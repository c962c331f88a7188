//! Texts of others: what a member says may be of any length, what is sent and stored may not.

/// What people read.
pub const MESSAGE_BYTES_MAX: usize = 4 << 10;
/// Reasons, versions, names of regions and the like.
pub const WORD_BYTES_MAX: usize = 253;

const ELLIPSIS: &str = "…";

/// The text in at most `bytes_max` bytes. What was cut ends between two characters, and in `…`.
pub fn cut(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        let mut end = bytes_max.saturating_sub(ELLIPSIS.len());
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        if bytes_max >= ELLIPSIS.len() {
            text.push_str(ELLIPSIS);
        }
    }
    text
}

/// Names listed in one sentence.
const NAMED_MAX: usize = 5;

/// The first names, and how many more there are.
pub fn named(names: &[String]) -> String {
    match names.len() {
        0..=NAMED_MAX => names.join(", "),
        more => format!("{}, and {} more", names[..NAMED_MAX].join(", "), more - NAMED_MAX),
    }
}

/// `1 replica`, `3 replicas`.
pub fn counted(number: impl Into<u64>, noun: &str) -> String {
    match number.into() {
        1 => format!("1 {noun}"),
        number => format!("{number} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_between_characters() {
        for (text, bytes_max, expected) in [
            ("short", 5, "short"),
            ("shorter", 6, "sho…"),
            ("ääää", 7, "ää…"),
            ("ääää", 6, "ä…"),
            ("äää", 2, ""),
            ("", 0, ""),
        ] {
            assert_eq!(cut(text.into(), bytes_max), expected);
        }
    }
}
