//! The changes to documents that an import decides on after its first batch: a derived event time, and amounts in the texts of JSON.

use std::collections::BTreeMap;

use blockdb::{Document, Object, Result, Value};
use serde::{Deserialize, Serialize};

use super::parse::Batch;
use super::rejected::Rejection;
use crate::event_time::{DERIVED_FIELD, DerivedTime};
use crate::input::{Decimal, is_placeholder, number};

/// Number of fields with amounts that a profile describes.
const AMOUNTS_MAX: usize = 50;

/// The changes to each document of a collection's files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Conversions {
    pub time: Option<DerivedTime>,
    pub amounts: Vec<AmountField>,
}

/// A field whose texts become numbers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AmountField {
    pub names: Vec<String>,
    decimal: Decimal,
    /// An amount in another currency stays text, so that no sum mixes them.
    currency: Option<String>,
}

impl AmountField {
    /// Returns `None` unless all texts are amounts with one reading, and queries cannot add some of them.
    fn of(names: &[&str], texts: &[&str]) -> Option<Self> {
        let mut readings = [Decimal::Point, Decimal::Comma]
            .into_iter()
            .filter(|it| texts.iter().all(|text| number::amount(text).read(*it).is_some()));
        let decimal = readings.next()?;
        if readings.next().is_some() && texts.iter().any(|it| it.contains(['.', ','])) {
            return None;
        }
        let currency = texts.iter().find_map(|it| number::amount(it).currency).map(str::to_owned);
        let is_named = number::names_amount(names.last()?);
        let is_formatted = |text: &&str| {
            let amount = number::amount(text);
            let is_money =
                is_named || amount.read(decimal).is_some_and(|it| it.is_amount && it.decimals > 0);
            is_money && text.parse::<f64>().is_err()
        };
        let field = AmountField {
            names: names.iter().map(|it| (*it).to_owned()).collect(),
            decimal,
            currency,
        };
        (texts.iter().any(is_formatted) && texts.iter().all(|it| field.read(it).is_some()))
            .then_some(field)
    }

    fn read(&self, text: &str) -> Option<Value> {
        if text.is_empty() || is_placeholder(text) {
            return Some(Value::Null);
        }
        let amount = number::amount(text);
        let is_own = amount.currency.is_none() || amount.currency == self.currency.as_deref();
        number::value(&amount.read(self.decimal).filter(|_| is_own)?.json)
    }

    fn convert(&self, object: &mut Object, depth: usize) {
        let Some(value) = self.names.get(depth).and_then(|name| object.get_mut(name)) else {
            return;
        };
        if let Value::Object(inner) = value {
            self.convert(inner, depth + 1);
        } else if depth + 1 == self.names.len()
            && let Some(number) = value.as_str().and_then(|it| self.read(it.trim()))
        {
            *value = number;
        }
    }
}

fn collect<'d>(
    object: &'d Object,
    names: &mut Vec<&'d str>,
    texts: &mut BTreeMap<Vec<&'d str>, Vec<&'d str>>,
) {
    for (name, value) in object.iter() {
        names.push(name);
        if let Value::Object(inner) = value {
            collect(inner, names, texts);
        } else if let Some(text) =
            value.as_str().map(str::trim).filter(|it| !it.is_empty() && !is_placeholder(it))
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
        documents.iter().for_each(|it| collect(it, &mut Vec::new(), &mut texts));
        for (names, texts) in texts {
            // The name of a rare field can be personal data, which must not get into the profile.
            let is_common = texts.len() * 2 > documents.len()
                || names.iter().all(|it| number::names_amount(it));
            let is_new = self.amounts.iter().all(|it| it.names != names);
            if is_common
                && is_new
                && self.amounts.len() < AMOUNTS_MAX
                && key_field != Some(&names.join("."))
            {
                self.amounts.extend(AmountField::of(&names, &texts));
            }
        }
    }

    /// Converts the documents of a batch, except for exported records.
    pub fn apply(&self, batch: &mut Batch) {
        if self.time.is_none() && self.amounts.is_empty() {
            return;
        }
        batch.items.retain_mut(|item| {
            let converted =
                if item.is_numbered { Ok(()) } else { self.convert(&mut item.document) };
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
            && document.text(DERIVED_FIELD)?.is_none()
        {
            *document = time.add_to(document)?;
        }
        Ok(())
    }
}
