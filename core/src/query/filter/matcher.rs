//! `$regex` and `$cidr`: conditions on a text that no index can look up.

use std::sync::Arc;

use crate::document::Value;
use crate::host::non_blocking;
use crate::query::cidr::{IpNetwork, addresses_in};
use crate::schema::pattern::{PatternCompiler, RegexPattern};

/// The compiled operand of `$regex` or `$cidr`.
#[derive(Clone, Debug)]
pub(in crate::query) struct TextMatcher {
    /// The operand as it was written.
    pub operand: Value,
    compiled: CompiledOperand,
}

#[derive(Clone, Debug)]
enum CompiledOperand {
    Pattern(Arc<RegexPattern>),
    Networks(Vec<IpNetwork>),
}

impl TextMatcher {
    /// Compiles the operand of `$regex` within the budget of `patterns`, or returns the rule that it breaks.
    pub fn from_regex(operand: &Value, patterns: &mut PatternCompiler<'_>) -> Result<Self, String> {
        let text = operand.as_str().ok_or("$regex takes a string")?;
        // Compiling can take milliseconds.
        non_blocking::check_may_block().map_err(|error| error.to_string())?;
        let describe_invalid = |reason| format!("$regex takes a regular expression ({reason})");
        let compiled = CompiledOperand::Pattern(patterns.compile(text).map_err(describe_invalid)?);
        Ok(TextMatcher { operand: operand.clone(), compiled })
    }

    /// Parses the operand of `$cidr`, or returns the rule that it breaks.
    pub fn from_cidr(operand: &Value) -> Result<Self, String> {
        let texts = operand.as_array().unwrap_or(std::slice::from_ref(operand));
        let networks: Option<_> = texts.iter().map(|it| IpNetwork::parse(it.as_str()?)).collect();
        let rule = "$cidr takes a network such as \"10.0.0.0/8\", or an array of networks";
        Ok(TextMatcher {
            operand: operand.clone(),
            compiled: CompiledOperand::Networks(networks.ok_or(rule)?),
        })
    }

    /// The name of the operator.
    pub fn operator(&self) -> &'static str {
        match self.compiled {
            CompiledOperand::Pattern(_) => "$regex",
            CompiledOperand::Networks(_) => "$cidr",
        }
    }

    pub fn accepts(&self, text: &str) -> bool {
        match &self.compiled {
            CompiledOperand::Pattern(pattern) => pattern.is_found_in(text),
            CompiledOperand::Networks(networks) => {
                addresses_in(text).any(|it| networks.iter().any(|network| network.contains(it)))
            }
        }
    }
}

impl PartialEq for TextMatcher {
    fn eq(&self, other: &Self) -> bool {
        self.operator() == other.operator() && self.operand == other.operand
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use crate::doc;
    use crate::limits::{FILTER_NETWORKS_MAX, SCHEMA_PATTERN_BYTES_MAX};
    use crate::query::{EncodedRecord, Filter};

    fn accepts(operator: &str, operand: &str, text: &str) -> bool {
        let condition = crate::Object::from_iter([(operator, operand)]);
        let filter = Filter::parse(&crate::Object::from_iter([("a", condition)])).unwrap();
        assert_eq!(Filter::parse(&filter.to_object()).unwrap(), filter);
        let document = &doc! { "a": [5, text] };
        let provenance = Default::default();
        filter
            .accepts_record(&EncodedRecord { key: "k", seq: 1, time_us: 0, provenance, document })
            .unwrap()
    }

    #[test]
    fn patterns_and_networks_match_texts() {
        let long = format!("{}!", "a".repeat(100_000));
        for (operator, operand, matching_text, non_matching_text) in [
            ("$regex", "^Del.*r$", "DeleteUser", "deleteUser"),
            ("$regex", r"(?i)user\d", "a USER7", "user"),
            ("$regex", "^(a+)+$", "aaa", &long),
            ("$cidr", "10.0.0.0/8", "10.255.2.3", "100.1.2.3"),
            ("$cidr", "172.16.0.0/12", "172.31.0.1:443", "172.32.0.1"),
            ("$cidr", "10.1.2.3", "::ffff:10.1.2.3", "10.1.2.30"),
            ("$cidr", "10.0.0.0/8", "[10.1.2.3]:443", "[localhost]:443"),
            ("$cidr", "2001:db8::/32", "[2001:db8::7]", "[::1]"),
            ("$cidr", "0.0.0.0/0", "8.8.8.8", "::1"),
            ("$cidr", "fe80::/10", "FE80::1%eth0", "fec0::1"),
            ("$cidr", "2001:db8::/32", "[2001:db8::7]:80", "AWS Internal"),
        ] {
            assert!(accepts(operator, operand, matching_text), "{operand}");
            assert!(!accepts(operator, operand, non_matching_text), "{operand}");
        }
    }

    #[test]
    fn invalid_and_large_operands_are_refused() {
        let too_many_networks = crate::Value::Array(vec!["::1".into(); FILTER_NETWORKS_MAX + 1]);
        for (filter, reason) in [
            (doc! { "a": { "$regex": "(" } }, "unclosed group"),
            (doc! { "a": { "$regex": r"(a)\1" } }, "backreferences"),
            (doc! { "a": { "$regex": "a".repeat(SCHEMA_PATTERN_BYTES_MAX + 1) } }, "the limit"),
            (doc! { "a": { "$regex": "((a{999}){999}){999}" } }, "all patterns of a filter"),
            (doc! { "$seq": { "$regex": "1" } }, "takes numbers"),
            (doc! { "a": { "$cidr": "10.0.0.0/33" } }, "a network such as"),
            (doc! { "a": { "$cidr": too_many_networks } }, "number of networks"),
        ] {
            let error = Filter::parse(&filter.to_object()).unwrap_err();
            assert!(error.detail().contains(reason), "{error}");
        }
    }
}
