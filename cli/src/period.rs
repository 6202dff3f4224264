//! The options `--since` and `--until`, which limit a command to the records that were committed in a period.

use std::ops::Deref;
use std::sync::OnceLock;

use blockdb_transfer::{When, period};
use clap::Args;

use crate::args::parsed;

/// A period of commit times. The default is all time.
#[derive(Args, Clone, Debug, Default)]
pub struct Period {
    /// Only records committed at or after this time: today, yesterday, 15m, 2h, 7d, 2026-03-03 or 2026-03-03T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parsed(When::parse))]
    pub since: Option<When>,
    /// Only records committed up to this time, or to the end of this day
    #[arg(long, value_name = "TIME", value_parser = parsed(When::parse))]
    pub until: Option<When>,
    /// Time zone in which days begin, such as Europe/Zurich [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub time_zone: Option<String>,
    /// Made once, so that all uses agree on the present.
    #[arg(skip)]
    resolved: OnceLock<period::Period>,
}

impl Deref for Period {
    type Target = period::Period;

    fn deref(&self) -> &period::Period {
        self.resolved
            .get_or_init(|| period::Period::new(self.since, self.until, self.time_zone.clone()))
    }
}
