//! Finds the hours in which a collection has unusually many or few records. `aggregate` counts the records per hour, so this
//! works with folders and with servers. Each group is then replayed through a [`Detector`], and `days.rs` compares its days
//! with each other.

mod days;
mod history;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use blockdb::unstable::supervision;
use blockdb::{Aggregate, Code, Collection, Error, LeftOut, Period, Result, Timestamp, Value, doc};

use self::history::CoveredHours;
use crate::detector::{Detector, LEARNING_DAYS, SeriesAnomaly, SeriesKind, is_poisson_noise};
use crate::{HOUR_S, SECOND_US};

/// A strong rise has at least 100 more records in an hour than is ordinary.
const HOURLY_RECORD_COUNT_SERIES: SeriesKind =
    SeriesKind::Count { step_s: HOUR_S as u32, rise_min: 100.0 };
/// A group with fewer records in total cannot differ from chance.
const GROUP_RECORDS_MIN: u64 = 16;
const LEARNING_HOURS: i64 = LEARNING_DAYS * 24;
/// A detector remembers five weeks, so earlier hours hardly change a finding.
const DETECTOR_MEMORY_HOURS: i64 = 5 * 7 * 24;
/// The hours of all groups together that are replayed. That takes some seconds.
const REPLAYED_HOURS_MAX: u64 = 5_000_000;
/// The hours of one group: about 57 years.
const GROUP_HOURS_MAX: u64 = 500_000;
/// A rise lasts while an hour has more than this multiple of its baseline. A baseline below 2 counts as 2.
const RISE_MULTIPLE: f64 = 5.0;
/// A drop lasts while an hour has at most this share of the usual records.
const DROP_SHARE: f64 = 0.1;
/// The hours by which usual records may be late.
const RECORD_DELAY_HOURS_MAX: i64 = 2;

/// The records and the period in which anomalies are searched.
#[derive(Clone, Debug, Default)]
pub struct AnomalyQuery {
    /// The records and their groups. Only `filter`, `by`, `time`, `all_revisions` and the moment may be set.
    pub aggregate: Aggregate,
    /// Earlier hours are only learned.
    pub since: Option<Timestamp>,
    /// The end of the last hour to judge. The default is the hour of the collection's newest record, even if it does not
    /// match the filter.
    pub until: Option<Timestamp>,
}

/// Consecutive hours in which a group has unusually many or few records.
#[derive(Clone, Debug, PartialEq)]
pub struct Episode {
    /// The values of the group, as `aggregate` returns them. Null without `by`.
    pub group_values: Value,
    /// The start of the first hour.
    pub from: Timestamp,
    /// The end of the last hour.
    pub to: Timestamp,
    /// The number of records.
    pub observed: u64,
    /// The usual number in these hours.
    pub baseline: u64,
    /// Whether a server would raise an alert for such a difference.
    pub is_strong: bool,
}

/// The result of an [`AnomalyQuery`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AnomalyReport {
    /// The hours from the collection's first record to the end.
    pub history_hours: u64,
    /// The end of the last hour. `None` if no record has a time.
    pub end: Option<Timestamp>,
    /// The end of the last hour with a matching record, if the judged hours have none.
    pub silent_since: Option<Timestamp>,
    /// The matching records that were left out, because they have no time.
    pub untimed_records: u64,
    /// The matching records that were left out, because their time is far from that of all others.
    pub time_outliers: u64,
    /// The values that the filter could not compare, and the other notes of `aggregate`.
    pub skipped: Vec<LeftOut>,
    /// The hours that were judged: those after `since` and after the first [`LEARNING_DAYS`]. 0 if no record matches.
    pub analyzed_hours: u64,
    /// The number of groups.
    pub groups: u64,
    /// The groups that were only searched for days with far more records, because there are too many groups. They are
    /// those with the fewest records in their busiest hour.
    pub groups_judged_by_day: u64,
    /// The episodes, ordered by their start.
    pub episodes: Vec<Episode>,
}

/// The number of records of one group in each hour that has any.
struct HourlySeries {
    group_key: Value,
    counts: BTreeMap<i64, u64>,
}

/// The result of counting the records of a query per hour.
struct HourlyCounts {
    groups: Vec<HourlySeries>,
    /// The number of records without a time.
    untimed_records: u64,
    /// The values that the filter could not compare.
    skipped: Vec<LeftOut>,
}

/// The hours to replay, numbered since 1970.
#[derive(Clone, Copy)]
struct ReplayWindow {
    first_hour: i64,
    /// The first hour whose findings are returned.
    first_reported_hour: i64,
    last_hour: i64,
    /// Whether no more records can arrive in the last hour. Otherwise it can only have too many.
    is_last_hour_complete: bool,
}

/// An [`Episode`] that can still grow.
struct OpenEpisode {
    first_hour: i64,
    /// The hour after the last one.
    end_hour: i64,
    observed: u64,
    baseline: f64,
    is_rise: bool,
    is_strong: bool,
}

fn hour_of(time: Timestamp) -> i64 {
    time.micros().div_euclid(HOUR_S * SECOND_US)
}

fn hour_start(hour: i64) -> Timestamp {
    Timestamp::from_micros(hour * HOUR_S * SECOND_US)
}

/// Finds the unusual hours of `collection`. Fails like `aggregate`, and with `too_large` if the history is too long.
pub fn find_anomalies(collection: &Collection, query: &AnomalyQuery) -> Result<AnomalyReport> {
    let HourlyCounts { groups, untimed_records, skipped } =
        count_per_hour(collection, query.aggregate.clone(), query.since)?;
    let Some(CoveredHours { oldest_hour: oldest, newest_hour: newest }) =
        covered_hours(collection, query, &groups)?
    else {
        return Ok(AnomalyReport { untimed_records, skipped, ..AnomalyReport::default() });
    };
    // `until` can be the last moment of an hour, or the first one after it.
    let hour_at_offset =
        |until: Timestamp, offset_us| hour_of(Timestamp::from_micros(until.micros() + offset_us));
    let last_hour = query.until.map_or(newest, |until| hour_at_offset(until, -1));
    let is_complete = query.until.is_some_and(|until| hour_at_offset(until, 1) > last_hour);
    let first_reported = query.since.map_or(oldest, hour_of).max(oldest + LEARNING_HOURS);
    let window = ReplayWindow {
        first_hour: oldest.max(first_reported - DETECTOR_MEMORY_HOURS),
        first_reported_hour: first_reported,
        last_hour,
        is_last_hour_complete: is_complete,
    };
    let hours_from = |first: i64| (last_hour + 1 - first).max(0).unsigned_abs();
    let is_outlier = |hour: i64| hour < oldest || (hour > last_hour && query.until.is_none());
    let counts = groups.iter().flat_map(|series| &series.counts);
    let last_active_hour =
        counts.clone().map(|(hour, _)| *hour).filter(|hour| *hour <= last_hour).max();
    let mut report = AnomalyReport {
        history_hours: hours_from(oldest),
        end: Some(hour_start(last_hour + 1)),
        silent_since: last_active_hour
            .filter(|hour| *hour < first_reported)
            .map(|hour| hour_start(hour + 1)),
        untimed_records,
        time_outliers: counts.filter(|(hour, _)| is_outlier(**hour)).map(|(_, count)| count).sum(),
        skipped,
        analyzed_hours: if groups.is_empty() { 0 } else { hours_from(first_reported) },
        groups: groups.len() as u64,
        groups_judged_by_day: 0,
        episodes: Vec::new(),
    };
    if report.analyzed_hours == 0 {
        return Ok(report);
    }

    let replayed_hour_count = hours_from(window.first_hour);
    if replayed_hour_count > GROUP_HOURS_MAX {
        let detail = format!(
            "too many hours to judge: {replayed_hour_count}, the limit is {GROUP_HOURS_MAX}; use a later start or an earlier end"
        );
        return Err(Error::new(Code::TooLarge, detail));
    }
    // Run the detector on the busiest groups. For the others, only whole days are compared.
    let counts = |series: &HourlySeries| {
        Vec::from_iter(series.counts.range(window.first_hour..=last_hour).map(|it| *it.1))
    };
    let large_groups =
        groups.iter().filter(|series| counts(series).iter().sum::<u64>() >= GROUP_RECORDS_MIN);
    let mut large_groups: Vec<(usize, &HourlySeries)> = large_groups.enumerate().collect();
    large_groups.sort_by_cached_key(|(_, series)| Reverse(counts(series).into_iter().max()));
    let replayed_groups_max = (REPLAYED_HOURS_MAX / replayed_hour_count) as usize;
    report.groups_judged_by_day = large_groups.len().saturating_sub(replayed_groups_max) as u64;
    let mut episodes = BTreeMap::new();
    for (rank, (index, series)) in large_groups.into_iter().enumerate() {
        episodes.insert(index, series.episodes(window, rank < replayed_groups_max)?);
    }
    report.episodes = episodes.into_values().flatten().collect();
    report.episodes.sort_by_key(|episode| episode.from);
    Ok(report)
}

/// The hours that the collection covers. The `matching` records alone would hide a source that began late or has
/// stopped.
fn covered_hours(
    collection: &Collection,
    query: &AnomalyQuery,
    matching: &[HourlySeries],
) -> Result<Option<CoveredHours>> {
    let unfiltered;
    let mut groups = matching;
    if !query.aggregate.filter.is_empty() {
        let records =
            Aggregate { filter: Default::default(), by: Vec::new(), ..query.aggregate.clone() };
        unfiltered = match count_per_hour(collection, records, query.since) {
            // The filter may be there to exclude records whose time cannot be read. Then only the others can be counted.
            Err(error) if error.code() == Code::InvalidArgument => None,
            result => Some(result?.groups),
        };
        groups = unfiltered.as_deref().unwrap_or(matching);
    }
    let mut counts = BTreeMap::new();
    for (hour, count) in groups.iter().flat_map(|series| &series.counts) {
        *counts.entry(*hour).or_default() += count;
    }
    // Without a field for the time, commit times are used.
    Ok(match query.aggregate.time {
        Some(_) => CoveredHours::without_outliers(&counts),
        None => CoveredHours::from_counts(&counts),
    })
}

/// Counts the records of each group per hour.
fn count_per_hour(
    collection: &Collection,
    records: Aggregate,
    since: Option<Timestamp>,
) -> Result<HourlyCounts> {
    let mut query = records.per(Period::Hour);
    query.filter = query.filter_with_zone();
    // Commit times are ordered, so the engine can skip older records.
    if let Some(since) = since.filter(|_| query.time.is_none()) {
        let first = hour_start(hour_of(since) - DETECTOR_MEMORY_HOURS);
        let zone = query.filter.remove("$zone");
        query.filter =
            doc! { "$and": [query.filter], "$time": { "$gte": first } }.try_to_object()?;
        if let Some(zone) = zone {
            query.filter.insert("$zone", zone);
        }
    }
    // The defaults would be those of the collection's event time.
    query.time.get_or_insert_with(|| "$time".to_owned());
    query.time_zone = Some("UTC".to_owned());
    let mut groups = Vec::<HourlySeries>::new();
    let mut untimed = 0;
    let warnings = blockdb::QueryWarnings::default();
    // The groups are ordered by their values, and then by their time. Values that the query cannot use are
    // counted in `warnings`.
    for group in collection.aggregate_with_warnings(&query, &warnings)? {
        let Some(Value::Int(count)) = group.get("count")? else {
            return Err(Error::new(Code::Internal, "a group of the aggregation has no count"));
        };
        let time = group.get("time")?.unwrap_or_default();
        let Some(time) = time.as_str().map(Timestamp::parse).transpose()? else {
            untimed += count.unsigned_abs();
            continue;
        };
        let by = group.get("by")?.unwrap_or_default();
        let hour = hour_of(time);
        let count = count.unsigned_abs();
        match groups.last_mut().filter(|series| series.group_key == by) {
            Some(series) => _ = series.counts.insert(hour, count),
            None => {
                groups.push(HourlySeries { group_key: by, counts: BTreeMap::from([(hour, count)]) })
            }
        }
    }
    Ok(HourlyCounts { groups, untimed_records: untimed, skipped: warnings.take() })
}

impl HourlySeries {
    fn count_in_hour(&self, hour: i64) -> u64 {
        self.counts.get(&hour).copied().unwrap_or(0)
    }

    /// The episodes that the detector finds.
    fn run_detector(&self, window: ReplayWindow) -> Result<Vec<OpenEpisode>> {
        let mut detector = Detector::new(HOURLY_RECORD_COUNT_SERIES, window.first_hour * HOUR_S);
        let mut episodes: Vec<OpenEpisode> = Vec::new();
        for hour in window.first_hour..=window.last_hour {
            // A server cancels the query if its client has disconnected.
            supervision::check_cancelled_now()?;
            let count = self.count_in_hour(hour) as f64;
            let is_unfinished_hour = hour == window.last_hour && !window.is_last_hour_complete;
            let anomaly = detector.observe(hour * HOUR_S, count);
            let baseline = |hour: i64| detector.baseline(hour * HOUR_S).unwrap_or(0.0);
            if let Some(anomaly) =
                anomaly.filter(|it| !is_unfinished_hour || it.observed > it.baseline)
            {
                open_or_continue_episode(&mut episodes, &anomaly);
            } else {
                // The detector gets used to a silence or a rise, but the episode lasts until the rate is back.
                let last = episodes.last().filter(|it| it.end_hour == hour && it.is_strong);
                let surplus = |later: i64| self.count_in_hour(later) as f64 - baseline(later);
                let late_surplus: f64 =
                    (hour + 1..=hour + RECORD_DELAY_HOURS_MAX).map(surplus).sum();
                let is_only_delayed = baseline(hour) > 0.0 && late_surplus > baseline(hour) / 2.0;
                let is_ongoing = |it: &OpenEpisode| {
                    if it.is_rise {
                        count > RISE_MULTIPLE * baseline(hour).max(2.0)
                    } else {
                        count <= DROP_SHARE * baseline(hour) && !is_only_delayed
                    }
                };
                if !last.is_some_and(is_ongoing) {
                    continue;
                }
            }
            let episode = episodes.last_mut().expect("an episode was begun or continues");
            for added_hour in episode.end_hour..=hour {
                episode.observed += self.count_in_hour(added_hour);
                episode.baseline += baseline(added_hour);
            }
            episode.end_hour = hour + 1;
        }
        Ok(episodes)
    }

    fn episodes(&self, window: ReplayWindow, should_run_detector: bool) -> Result<Vec<Episode>> {
        supervision::check_cancelled_now()?;
        let mut episodes =
            if should_run_detector { self.run_detector(window)? } else { Vec::new() };
        self.add_unusual_days(window, &mut episodes);
        let reported = episodes.into_iter().filter(|it| it.end_hour > window.first_reported_hour);
        // The sum of the usual hours can be nearer to the records than the detector expected.
        let reported = reported
            .filter(|it| it.is_strong || !is_poisson_noise(it.observed as f64, it.baseline));
        let episode = |it: OpenEpisode| Episode {
            group_values: self.group_key.clone(),
            from: hour_start(it.first_hour),
            to: hour_start(it.end_hour),
            observed: it.observed,
            baseline: it.baseline.round() as u64,
            is_strong: it.is_strong,
        };
        Ok(reported.map(episode).collect())
    }
}

/// Makes sure that `anomaly` belongs to the last of `episodes`. It continues an episode that it touches, if both have
/// the same direction and strength. A strong anomaly replaces a slight episode that it touches.
fn open_or_continue_episode(episodes: &mut Vec<OpenEpisode>, anomaly: &SeriesAnomaly) {
    let mut first = anomaly.from_s.div_euclid(HOUR_S);
    let is_rise = anomaly.observed > anomaly.baseline;
    episodes.pop_if(|last| last.end_hour >= first && anomaly.is_strong && !last.is_strong);
    if let Some(last) = episodes.last().filter(|last| last.end_hour >= first) {
        if (last.is_rise, last.is_strong) == (is_rise, anomaly.is_strong) {
            return;
        }
        first = last.end_hour;
    }
    let is_strong = anomaly.is_strong;
    episodes.push(OpenEpisode {
        first_hour: first,
        end_hour: first,
        observed: 0,
        baseline: 0.0,
        is_rise,
        is_strong,
    });
}
