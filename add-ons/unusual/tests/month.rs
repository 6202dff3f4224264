//! Simulates the traffic of a server from a seed: eight days to learn, and a month after them. Ordinary traffic must raise at
//! most one alert, and incidents must be found. `BLOCKDB_MONTHS=100` simulates that many months, each with its own seed.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::f64::consts::TAU;

use blockdb_unusual::{
    Activity, ActivityMetric, ActivityMonitor, ActivitySubject, Incident, LEARNING_DAYS,
    OBSERVATION_STEP_S,
};

const HOUR_S: i64 = 3600;
const DAY_S: i64 = 24 * HOUR_S;
const END_S: i64 = (LEARNING_DAYS + 31) * DAY_S;
/// The server is stopped for three hours on this day, and summer time begins on the other.
const RESTART_DAY: i64 = 17;
const SUMMER_TIME_START_DAY: i64 = 24;

/// SplitMix64, with the distributions that the simulation needs.
struct SplitMix64(u64);

impl SplitMix64 {
    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (((mixed ^ (mixed >> 31)) >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
    }

    fn normal(&mut self) -> f64 {
        (-2.0 * self.uniform().ln()).sqrt() * (TAU * self.uniform()).cos()
    }

    /// A log-normal factor with the median 1.
    fn log_normal(&mut self, sigma: f64) -> f64 {
        (sigma * self.normal()).exp()
    }

    fn poisson(&mut self, mean: f64) -> u64 {
        if mean > 30.0 {
            return (mean + mean.sqrt() * self.normal()).round() as u64;
        }
        let limit = (-mean).exp();
        let mut product = self.uniform();
        let mut count = 0;
        while product > limit {
            (product, count) = (product * self.uniform(), count + 1);
        }
        count
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum TrafficPattern {
    /// Machines, at all times.
    Steady,
    /// Customers: a wave each day, and less on weekends.
    Shop,
    /// Employees, in working hours.
    Office,
    /// A job of 20 minutes each night, which starts up to 40 minutes late.
    Nightly,
    /// A job of two hours each week.
    Weekly,
    /// A person with a few sessions in a week, of very different sizes.
    Sparse,
}

const PATTERNS: [TrafficPattern; 6] = [
    TrafficPattern::Steady,
    TrafficPattern::Shop,
    TrafficPattern::Office,
    TrafficPattern::Nightly,
    TrafficPattern::Weekly,
    TrafficPattern::Sparse,
];

/// The clients of one collection, or those of one token.
struct Client {
    subject: ActivitySubject,
    pattern: TrafficPattern,
    /// Requests per step while it is active.
    rate: f64,
    utc_offset_s: i64,
    /// Changes each day.
    day_factor: f64,
    job_delay_s: i64,
    /// The end and the rate of the current session.
    session_end_s_and_rate: (i64, f64),
}

impl Client {
    /// The expected number of requests in the step at `at_s`.
    fn expected_requests(&mut self, at_s: i64, random: &mut SplitMix64) -> f64 {
        // Clocks change at noon, so that no job is skipped.
        let is_summer = at_s + self.utc_offset_s >= SUMMER_TIME_START_DAY * DAY_S + 12 * HOUR_S;
        let local_s = at_s + self.utc_offset_s + if is_summer { HOUR_S } else { 0 };
        let weekday = local_s / DAY_S % 7;
        let time_s = local_s % DAY_S;
        if time_s == 0 {
            self.day_factor = random.log_normal(0.2);
            self.job_delay_s = (random.uniform() * 2400.0) as i64;
        }
        let is_within = |from_s: i64, length_s: i64| (from_s..from_s + length_s).contains(&time_s);
        let is_working_hours = weekday < 5 && is_within(8 * HOUR_S, 10 * HOUR_S);
        let daily_wave = 1.0 - 0.9 * (TAU * time_s as f64 / DAY_S as f64).cos();
        let rate_factor = match self.pattern {
            TrafficPattern::Steady => 1.0,
            TrafficPattern::Shop => daily_wave * if weekday < 5 { 1.0 } else { 0.5 },
            TrafficPattern::Office if is_working_hours => daily_wave,
            TrafficPattern::Office => 0.01,
            TrafficPattern::Nightly if is_within(2 * HOUR_S + self.job_delay_s, 1200) => 50.0,
            TrafficPattern::Weekly
                if weekday == 6 && is_within(HOUR_S + self.job_delay_s, 7200) =>
            {
                50.0
            }
            TrafficPattern::Nightly | TrafficPattern::Weekly => 0.0,
            TrafficPattern::Sparse => {
                if is_working_hours && random.uniform() < 0.005 {
                    let length_s = (1200.0 * random.log_normal(0.7)) as i64;
                    self.session_end_s_and_rate = (at_s + length_s, 10.0 * random.log_normal(1.0));
                }
                return if at_s < self.session_end_s_and_rate.0 {
                    self.session_end_s_and_rate.1
                } else {
                    0.0
                };
            }
        };
        // The traffic grows by 1 % each day.
        let growth = 1.0 + 0.01 * (at_s / DAY_S) as f64;
        self.rate * rate_factor * self.day_factor * growth * random.log_normal(0.3)
    }

    fn activity(&mut self, at_s: i64, random: &mut SplitMix64) -> Activity {
        let expected = self.expected_requests(at_s, random);
        let writes = random.poisson(expected);
        let reads = random.poisson(expected);
        // One step in 500 has a slow disk, and one in 1,000 a client that repeats a refused request.
        let latency_us = if random.uniform() < 0.002 { 40_000.0 } else { 2000.0 };
        let repeated_refusals = if expected > 0.0 && random.uniform() < 0.001 { 20.0 } else { 0.0 };
        let is_token = matches!(self.subject, ActivitySubject::Token(_));
        let timed_requests = writes + reads;
        Activity {
            writes: Some(writes),
            reads: Some(reads),
            sent_bytes: is_token.then(|| (reads as f64 * 4000.0 * random.log_normal(0.5)) as u64),
            refusals: Some(random.poisson(0.002 * expected + repeated_refusals)),
            timed_requests,
            total_latency_us: (timed_requests as f64 * latency_us * random.log_normal(0.4)) as u64,
        }
    }
}

/// Simulates `count` clients with all traffic patterns in turn: six tokens, six collections, and so on.
/// `alter_activity` can replace their activity. Returns each incident with the time at which it was found.
fn simulate(
    seed: u64,
    count: usize,
    alter_activity: impl Fn(usize, i64, &mut Activity),
) -> Vec<(i64, Incident)> {
    let mut random = SplitMix64(seed);
    let new_client = |number: usize| {
        let pattern = PATTERNS[number % PATTERNS.len()];
        let name = format!("{pattern:?}{number}");
        let pattern_cycle = number / PATTERNS.len();
        let subject =
            [ActivitySubject::Token, ActivitySubject::Collection][pattern_cycle % 2](name);
        let rate = [100.0, 30.0, 1.0, 3000.0, 10_000.0, 0.2, 5.0, 500.0][pattern_cycle % 8];
        let utc_offset_s = (random.uniform() * 24.0) as i64 * HOUR_S;
        Client {
            subject,
            pattern,
            rate,
            utc_offset_s,
            day_factor: 1.0,
            job_delay_s: 0,
            session_end_s_and_rate: (0, 0.0),
        }
    };
    let mut clients: Vec<Client> = (0..count).map(new_client).collect();
    let mut monitor = ActivityMonitor::default();
    let mut incidents = Vec::new();
    let stop_time_s = RESTART_DAY * DAY_S + 10 * HOUR_S + 4 * OBSERVATION_STEP_S;
    for at_s in (0..END_S).step_by(OBSERVATION_STEP_S as usize) {
        if at_s == stop_time_s {
            monitor = ActivityMonitor::from_bytes(&monitor.to_bytes()).unwrap();
        }
        for (number, client) in clients.iter_mut().enumerate() {
            let mut activity = client.activity(at_s, &mut random);
            alter_activity(number, at_s, &mut activity);
            if !(stop_time_s..stop_time_s + 3 * HOUR_S).contains(&at_s) {
                let new_incidents = monitor.observe(&client.subject, at_s, &activity);
                incidents.extend(
                    new_incidents.into_iter().map(|incident| (at_s + OBSERVATION_STEP_S, incident)),
                );
            }
        }
    }
    incidents
}

#[test]
fn a_month_of_ordinary_traffic_raises_at_most_one_alert() {
    let months = std::env::var("BLOCKDB_MONTHS").map_or(1, |text| text.parse().unwrap());
    let mut month_counts_by_alert_count = std::collections::BTreeMap::new();
    for seed in 0..months {
        let mut incidents = simulate(seed, 48, |_, _, _| {});
        incidents.iter().for_each(|(_, incident)| println!("seed {seed}: {incident}"));
        // Incidents within an hour are one alert.
        incidents.dedup_by(|later, earlier| later.0 - earlier.0 <= HOUR_S);
        *month_counts_by_alert_count.entry(incidents.len()).or_insert(0) += 1;
    }
    println!("months by their number of alerts: {month_counts_by_alert_count:?}");
    assert!(month_counts_by_alert_count.keys().all(|alerts| *alerts <= 1));
}

#[test]
fn incidents_are_found_soon() {
    type Change = fn(&mut Activity);
    // The client, the series, the change for a day, and the minutes within which it must be found.
    let planned_incidents: [(usize, ActivityMetric, Change, i64); 6] = [
        (6, ActivityMetric::Writes, |it| it.writes = Some(0), 60),
        (1, ActivityMetric::Reads, |it| it.reads = it.reads.map(|reads| 100 * reads), 60),
        (5, ActivityMetric::SentKib, |it| it.sent_bytes = Some(200 << 20), 5),
        (2, ActivityMetric::Refusals, |it| it.refusals = Some(300), 5),
        (0, ActivityMetric::Latency, |it| it.total_latency_us = it.timed_requests * 200_000, 60),
        (9, ActivityMetric::Writes, |it| it.writes = Some(0), 24 * 60),
    ];
    let begin_s = |number: usize| (19 + 2 * number as i64) * DAY_S;
    let incidents = simulate(7, 12, |client, at_s, activity| {
        for (number, (changed_client, _, change, _)) in planned_incidents.iter().enumerate() {
            if client == *changed_client
                && (begin_s(number)..begin_s(number) + DAY_S).contains(&at_s)
            {
                change(activity);
            }
        }
    });
    for (number, (client, metric, _, delay_minutes_max)) in
        planned_incidents.into_iter().enumerate()
    {
        let name = format!("{:?}{client}\"", PATTERNS[client % PATTERNS.len()]);
        let is_planned =
            |it: &Incident| it.metric == metric && it.subject.to_string().ends_with(&name);
        let (found_s, incident) = incidents.iter().find(|(_, it)| is_planned(it)).expect(&name);
        let delay_minutes = (found_s - begin_s(number)) / 60;
        println!("after {delay_minutes} minutes: {incident}");
        assert!(
            (1..=delay_minutes_max).contains(&delay_minutes),
            "{incident} after {delay_minutes} minutes"
        );
    }
}
