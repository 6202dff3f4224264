//! The changes to documents that an import decides on after its first batch: a derived event time, and amounts in the texts of JSON.

use std::collections::BTreeMap;

use blockdb::{Document, Object, Result, Value};
use serde::{Deserialize, Serialize};

use super::parse::ImportBatch;
use super::rejected::Rejection;
use crate::event_time::{DERIVED_TIME_FIELD, TimeDerivation};
use crate::input::{DecimalSeparator, is_missing_value_marker, number};

/// The most fields with amounts that a profile, which a collection keeps of its earlier imports, describes.
const AMOUNT_FIELDS_MAX: usize = 50;

/// The changes to each document of a collection's files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conversions {
    pub time: Option<TimeDerivation>,
    pub amounts: Vec<AmountField>,
}

/// A field whose texts become numbers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AmountField {
    /// The names that lead to the field, the outermost first.
    pub names: Vec<String>,
    /// The decimal mark.
    decimal: DecimalSeparator,
    /// An amount in another currency stays text, so that no sum mixes them.
    currency: Option<String>,
    /// Whether an amount with `CR` stays text, because only `DR` next to it would show its sign.
    #[serde(default)]
    keeps_credits: bool,
}

impl AmountField {
    /// Returns `None` unless all texts are amounts with one interpretation, and some of them have a notation that
    /// queries cannot sum.
    fn detect(names: &[&str], texts: &[&str]) -> Option<Self> {
        let mut decimal_marks =
            [DecimalSeparator::Point, DecimalSeparator::Comma].into_iter().filter(|it| {
                texts
                    .iter()
                    .all(|text| number::strip_accounting_notation(text).parse(*it).is_some())
            });
        let decimal = decimal_marks.next()?;
        if decimal_marks.next().is_some() && texts.iter().any(|it| it.contains(['.', ','])) {
            return None;
        }
        let currency = texts
            .iter()
            .find_map(|it| number::strip_accounting_notation(it).currency)
            .map(str::to_owned);
        let has_amount_name = number::is_amount_field_name(names.last()?);
        let is_formatted = |text: &&str| {
            let amount = number::strip_accounting_notation(text);
            let is_money = has_amount_name
                || amount
                    .parse(decimal)
                    .is_some_and(|it| it.has_amount_notation && it.decimal_places > 0);
            is_money && text.parse::<f64>().is_err()
        };
        let field = AmountField {
            names: names.iter().map(|it| (*it).to_owned()).collect(),
            decimal,
            currency,
            keeps_credits: !texts
                .iter()
                .any(|it| matches!(number::strip_debit_credit_mark(it), Some((_, "-")))),
        };
        (texts.iter().any(is_formatted) && texts.iter().all(|it| field.parse_amount(it).is_some()))
            .then_some(field)
    }

    fn parse_amount(&self, text: &str) -> Option<Value> {
        if text.is_empty() || is_missing_value_marker(text) {
            return Some(Value::Null);
        }
        if self.keeps_credits && number::strip_debit_credit_mark(text).is_some() {
            return None;
        }
        let amount = number::strip_accounting_notation(text);
        let is_same_currency =
            amount.currency.is_none() || amount.currency == self.currency.as_deref();
        number::value_from_json(&amount.parse(self.decimal).filter(|_| is_same_currency)?.json)
    }

    /// The first text of this field that is not converted.
    pub fn first_kept_text<'d>(&self, documents: &'d [Object]) -> Option<&'d str> {
        let (last, outer) = self.names.split_last()?;
        let text_in = |document: &'d Object| {
            outer
                .iter()
                .try_fold(document, |it, name| it.get(name)?.as_object())?
                .get(last)?
                .as_str()
        };
        documents.iter().filter_map(text_in).find(|it| self.parse_amount(it.trim()).is_none())
    }

    fn convert(&self, object: &mut Object, depth: usize) {
        let Some(value) = self.names.get(depth).and_then(|name| object.get_mut(name)) else {
            return;
        };
        if let Value::Object(inner) = value {
            self.convert(inner, depth + 1);
        } else if depth + 1 == self.names.len()
            && let Some(number) = value.as_str().and_then(|it| self.parse_amount(it.trim()))
        {
            *value = number;
        }
    }
}

fn collect_texts<'d>(
    object: &'d Object,
    names: &mut Vec<&'d str>,
    texts: &mut BTreeMap<Vec<&'d str>, Vec<&'d str>>,
) {
    for (name, value) in object.iter() {
        names.push(name);
        if let Value::Object(inner) = value {
            collect_texts(inner, names, texts);
        } else if let Some(text) = value
            .as_str()
            .map(str::trim)
            .filter(|it| !it.is_empty() && !is_missing_value_marker(it))
        {
            texts.entry(names.clone()).or_default().push(text);
        }
        names.pop();
    }
}

impl Conversions {
    /// Adds the fields in which `documents` have amounts.
    pub fn find_amounts(&mut self, documents: &[Object], key_field: Option<&str>) {
        let mut texts = BTreeMap::new();
        documents.iter().for_each(|it| collect_texts(it, &mut Vec::new(), &mut texts));
        for (names, texts) in texts {
            // The name of a rare field can be personal data, which must not get into the profile.
            let is_common = texts.len() * 2 > documents.len()
                || names.iter().all(|it| number::is_amount_field_name(it));
            let is_new = self.amounts.iter().all(|it| it.names != names);
            if is_common
                && is_new
                && self.amounts.len() < AMOUNT_FIELDS_MAX
                && key_field != Some(&names.join("."))
            {
                self.amounts.extend(AmountField::detect(&names, &texts));
            }
        }
    }

    /// Converts the documents of a batch, except for exported records.
    pub fn apply(&self, batch: &mut ImportBatch) {
        if self.time.is_none() && self.amounts.is_empty() {
            return;
        }
        batch.items.retain_mut(|item| {
            let converted =
                if item.has_revision_number { Ok(()) } else { self.convert(&mut item.document) };
            converted
                .map_err(|error| batch.rejected.push(Rejection::new(item.line.clone(), &error)))
                .is_ok()
        });
    }

    fn convert(&self, document: &mut Document) -> Result<()> {
        if !self.amounts.is_empty() {
            let mut object = document.try_to_object()?;
            self.amounts.iter().for_each(|field| field.convert(&mut object, 0));
            *document = Document::from_value(&object)?;
        }
        // Most rows of a table get their time when they are encoded.
        if let Some(time) = &self.time
            && document.text(DERIVED_TIME_FIELD)?.is_none()
        {
            *document = time.add_to(document)?;
        }
        Ok(())
    }
}
