//! Parses the addresses of witnesses with their keys, and the policy that says how many must sign.

use blockdb::proof::witness::ADD_CHECKPOINT;
use blockdb::proof::{KeyKind, VerifierKey};
use blockdb::{Error, Result};
use blockdb_storage::https::{Uri, parse_url};

/// The address of a witness, and its verifier key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// The URL to which checkpoints are sent.
    pub url: Uri,
    /// Its key for cosignatures.
    pub key: VerifierKey,
}

impl Address {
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
            KeyKind::Witness => Ok(Address { url, key }),
            _ => Err(Error::invalid(format!("{key} is not the verifier key of a witness"))),
        }
    }
}

/// Parses a policy: `all`, `any`, a number, or `2 of 3`. Returns how many of `count` witnesses must sign.
pub fn parse_policy(text: &str, count: usize) -> Result<usize> {
    let refuse = |why: String| Error::invalid(format!("invalid policy {text:?}: {why}"));
    let number = |word: &str| {
        let wrong = || refuse("use `all`, `any`, or a number of witnesses, as `2 of 3`".to_owned());
        word.parse::<usize>().map_err(|_| wrong())
    };
    let needed = match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["all"] => count,
        ["any"] => count.min(1),
        [needed] => number(needed)?,
        [needed, "of", all] if number(all)? == count => number(needed)?,
        [_, "of", _] => return Err(refuse(format!("there are {count} witnesses"))),
        _ => number(text)?,
    };
    match count == 0 || (1..=count).contains(&needed) {
        true => Ok(needed),
        false => Err(refuse(format!("there are {count} witnesses, so it must be 1 to {count}"))),
    }
}

/// Parses the addresses of witnesses. Each witness can be listed once.
pub fn addresses(texts: &[String]) -> Result<Vec<Address>> {
    let all = texts.iter().map(|text| Address::parse(text));
    let all: Vec<Address> = all.collect::<Result<_>>()?;
    let is_repeated = |(place, one): (usize, &Address)| {
        all[..place].iter().any(|other| other.key.name() == one.key.name())
    };
    match all.iter().enumerate().find(|each| is_repeated(*each)) {
        Some((_, twice)) => {
            Err(Error::invalid(format!("the witness {} is listed twice", twice.key.name())))
        }
        None => Ok(all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";

    #[test]
    fn an_address_is_a_url_and_the_key_of_a_witness() {
        for (url, sent) in [
            ("http://127.0.0.1:7440", "http://127.0.0.1:7440/add-checkpoint"),
            ("https://w.example/a/b/", "https://w.example/a/b/add-checkpoint"),
        ] {
            let address = Address::parse(&format!(" {url}  {KEY} ")).unwrap();
            assert_eq!(address.url.to_string(), sent);
        }
        for url in ["w.example", "ftp://w.example", "http://a:secret@w.example", "http://w/?a=b"] {
            let error = Address::parse(&format!("{url} {KEY}")).unwrap_err();
            assert!(!error.to_string().contains("secret"), "{error}");
        }
        let log = "blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4";
        assert!(Address::parse(&format!("http://w.example {log}")).is_err());
        assert!(Address::parse(KEY).is_err());
    }

    #[test]
    fn a_policy_names_how_many_witnesses_must_sign() {
        for (text, count, needed) in
            [("all", 3, 3), ("any", 3, 1), ("2", 3, 2), ("2 of 3", 3, 2), ("all", 0, 0)]
        {
            assert_eq!(parse_policy(text, count).unwrap(), needed, "{text}");
        }
        for text in ["2 of 4", "4", "0 of 3", "most", "", "2 from 3"] {
            assert!(parse_policy(text, 3).is_err(), "{text}");
        }
    }
}
