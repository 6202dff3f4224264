//! Parses the addresses of witnesses with their keys, and the policy that says how many must sign.

use blockdb::proof::witness::ADD_CHECKPOINT;
use blockdb::proof::{KeyKind, VerifierKey};
use blockdb::{Error, Result};
use blockdb_storage::https::{Uri, parse_url};

/// The address of a witness, and its verifier key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WitnessAddress {
    /// The URL to which checkpoints are sent.
    pub url: Uri,
    /// Its key for cosignatures.
    pub key: VerifierKey,
}

impl WitnessAddress {
    /// Parses `URL KEY`: the submission prefix of a witness (C2SP tlog-witness), white space, and its verifier key.
    pub fn parse(text: &str) -> Result<Self> {
        let mut words = text.split_whitespace();
        let (Some(prefix), Some(key), None) = (words.next(), words.next(), words.next()) else {
            return Err(Error::invalid(
                "invalid witness: write its URL, a space and its verifier key",
            ));
        };
        let url = parse_url(&format!("{}/{ADD_CHECKPOINT}", prefix.trim_end_matches('/')));
        // The message does not repeat the address, because it may contain a password.
        let url = url.filter(|_| !prefix.contains(['@', '?', '#'])).ok_or_else(|| {
            Error::invalid("invalid URL of a witness: use one like https://witness.example.com")
        })?;
        let key = VerifierKey::parse(key)?;
        match key.kind() {
            KeyKind::Witness => Ok(WitnessAddress { url, key }),
            _ => Err(Error::invalid(format!("{key} is not the verifier key of a witness"))),
        }
    }
}

/// Parses a policy: `all`, `any`, a number, or `2 of 3`. Returns how many of `count` witnesses must sign.
pub fn parse_policy(text: &str, count: usize) -> Result<usize> {
    let invalid_error =
        |reason: String| Error::invalid(format!("invalid policy {text:?}: {reason}"));
    let parse_number = |word: &str| {
        let syntax_error =
            || invalid_error("use `all`, `any`, or a number of witnesses, as `2 of 3`".to_owned());
        word.parse::<usize>().map_err(|_| syntax_error())
    };
    let quorum = match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["all"] => count,
        ["any"] => count.min(1),
        [quorum] => parse_number(quorum)?,
        [quorum, "of", total] if parse_number(total)? == count => parse_number(quorum)?,
        [_, "of", _] => return Err(invalid_error(format!("there are {count} witnesses"))),
        _ => parse_number(text)?,
    };
    match count == 0 || (1..=count).contains(&quorum) {
        true => Ok(quorum),
        false => {
            Err(invalid_error(format!("there are {count} witnesses, so it must be 1 to {count}")))
        }
    }
}

/// Parses the addresses of witnesses. Each witness can be listed once.
pub fn parse_addresses(texts: &[String]) -> Result<Vec<WitnessAddress>> {
    let witnesses = texts.iter().map(|text| WitnessAddress::parse(text));
    let witnesses: Vec<WitnessAddress> = witnesses.collect::<Result<_>>()?;
    let is_repeated = |(index, witness): (usize, &WitnessAddress)| {
        witnesses[..index].iter().any(|other| other.key.name() == witness.key.name())
    };
    match witnesses.iter().enumerate().find(|entry| is_repeated(*entry)) {
        Some((_, duplicate)) => {
            Err(Error::invalid(format!("the witness {} is listed twice", duplicate.key.name())))
        }
        None => Ok(witnesses),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";

    #[test]
    fn an_address_is_a_url_and_the_key_of_a_witness() {
        for (url, expected_url) in [
            ("http://127.0.0.1:7440", "http://127.0.0.1:7440/add-checkpoint"),
            ("https://w.example/a/b/", "https://w.example/a/b/add-checkpoint"),
        ] {
            let address = WitnessAddress::parse(&format!(" {url}  {KEY} ")).unwrap();
            assert_eq!(address.url.to_string(), expected_url);
        }
        for url in ["w.example", "ftp://w.example", "http://a:secret@w.example", "http://w/?a=b"] {
            let error = WitnessAddress::parse(&format!("{url} {KEY}")).unwrap_err();
            assert!(!error.to_string().contains("secret"), "{error}");
        }
        let log_key =
            "blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4";
        assert!(WitnessAddress::parse(&format!("http://w.example {log_key}")).is_err());
        assert!(WitnessAddress::parse(KEY).is_err());
    }

    #[test]
    fn a_policy_names_how_many_witnesses_must_sign() {
        for (text, count, quorum) in
            [("all", 3, 3), ("any", 3, 1), ("2", 3, 2), ("2 of 3", 3, 2), ("all", 0, 0)]
        {
            assert_eq!(parse_policy(text, count).unwrap(), quorum, "{text}");
        }
        for text in ["2 of 4", "4", "0 of 3", "most", "", "2 from 3"] {
            assert!(parse_policy(text, 3).is_err(), "{text}");
        }
    }
}
