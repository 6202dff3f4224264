//! Words of the commands that messages advise. The crate `shlex` does not know the shells of Windows.

/// Quotes a path, a name or a key as one word of a shell command.
#[doc(hidden)]
pub fn shell_quote(text: &str) -> String {
    let is_plain =
        |c: char| c.is_alphanumeric() || std::path::is_separator(c) || ".,:_-@%+=".contains(c);
    // cmd knows only double quotes. Other characters, or a final backslash, have a meaning in them there or in PowerShell.
    let fits_double_quotes =
        text.chars().all(|c| (is_plain(c) && c != '%') || " '()[]~".contains(c))
            && !text.ends_with('\\');
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false if cfg!(windows) && fits_double_quotes => format!("\"{text}\""),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_in_an_advised_command_is_one_word() {
        let words = ["./data", "http://a:7420,b", "$a", r"a b\"];
        assert_eq!(words.map(shell_quote), ["./data", "http://a:7420,b", "'$a'", r"'a b\'"]);
        let expected = if cfg!(windows) {
            [r#""C:\my data""#, r#""it's""#, r#""a[1]""#]
        } else {
            [r"'C:\my data'", r"'it'\''s'", "'a[1]'"]
        };
        assert_eq!([r"C:\my data", "it's", "a[1]"].map(shell_quote), expected);
    }
}
