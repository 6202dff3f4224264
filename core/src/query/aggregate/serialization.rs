//! [`Aggregate`] in JSON, and in the other languages. There `per` can also be `minute`. In Rust that is a field of
//! its own, because a new variant of `Period` would break programs that match all its variants.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Aggregate;
use super::period::PeriodUnit;
use crate::document::Object;

/// Defines the serialized form, which has these fields and `per`, and the conversions.
macro_rules! impl_aggregate_serde {
    ($($(#[$attribute:meta])* $name:ident: $kind:ty,)*) => {
        #[derive(Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields, rename = "Aggregate", expecting = "a description of groups")]
        struct SerializedAggregate {
            $($(#[$attribute])* $name: $kind,)*
            per: Option<PeriodUnit>,
        }

        impl Serialize for Aggregate {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let Aggregate { $($name,)* per: _, per_minute: _ } = self.clone();
                SerializedAggregate { $($name,)* per: self.period_unit() }.serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for Aggregate {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let SerializedAggregate { $($name,)* per } = SerializedAggregate::deserialize(deserializer)?;
                let per_minute = per == Some(PeriodUnit::Minute);
                Ok(Aggregate { $($name,)* per: per.and_then(PeriodUnit::to_period), per_minute })
            }
        }
    };
}

impl_aggregate_serde! {
    filter: Object,
    by: Vec<String>,
    time: Option<String>,
    time_zone: Option<String>,
    sum: Vec<String>,
    min: Vec<String>,
    max: Vec<String>,
    avg: Vec<String>,
    distinct: Vec<String>,
    sort: Vec<String>,
    limit: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    as_of: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    as_of_seq: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    all_revisions: bool,
}
