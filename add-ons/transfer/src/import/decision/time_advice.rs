//! The notes that name other choices for the event time, with the calls that make them.

use crate::event_time::{TimeDerivation, TimeFieldGuess, TimeNotation};
use crate::import::run::ImportRequest;
use crate::option_names::{TIME_FIELD, format_configure_call};
use crate::suggestions::quoted_list;

/// Number of other candidates for the event time that a note names.
const NAMED_ALTERNATIVES_MAX: usize = 5;

impl ImportRequest {
    /// Names the other fields with times, and the call that chooses the likeliest of them.
    pub(super) fn note_alternatives(
        &self,
        others: &[TimeFieldGuess],
        chosen: &TimeDerivation,
        is_derived: bool,
    ) {
        let Some(next) = others.first() else { return };
        let format = match &next.notation {
            _ if next.needs_lenient_parsing => None,
            TimeNotation::Default => Some(None),
            TimeNotation::Format(format) => Some(Some(format)),
            TimeNotation::Ambiguous { day_first, month_first } => [day_first, month_first]
                .into_iter()
                .find(|it| chosen.format.as_ref() == Some(it))
                .map(Some),
        };
        let advice = match format {
            Some(format) => {
                let mut settings = vec![("time_field", next.field.as_str().into())];
                // Every collection also reads ISO 8601.
                let new_format =
                    format.filter(|it| is_derived || chosen.format.as_ref() != Some(it));
                settings.extend(new_format.map(|it| ("time_format", it.as_str().into())));
                let call = format_configure_call(&self.collection_name, &settings);
                format!("to use {:?} as the event time instead: {call}", next.field)
            }
            None => format!("{TIME_FIELD} chooses the event time of a new collection"),
        };
        let names =
            quoted_list(others.iter().take(NAMED_ALTERNATIVES_MAX).map(|it| it.field.as_str()));
        self.messages.note(&format!("other times are in {names}; {advice}"));
    }

    /// Reports the call that makes a field the event time.
    pub(super) fn suggest_time_field(&self, field: &str, format: Option<&str>, explanation: &str) {
        let mut settings = vec![("time_field", field.into())];
        settings.extend(format.map(|format| ("time_format", format.into())));
        self.messages.note(&format!(
            "queries use the time of the import. {field:?} {explanation}: {}",
            format_configure_call(&self.collection_name, &settings)
        ));
    }
}
