use super::*;

const HOURLY: SeriesKind = SeriesKind::Count { step_s: 3600, rise_min: 100.0 };

/// 1,000 events in each office hour of five days a week, and 20 in other hours.
fn office_count(hour: i64) -> f64 {
    if hour / 24 % 7 < 5 && (8..18).contains(&(hour % 24)) { 1000.0 } else { 20.0 }
}

/// The strong findings in four weeks, as the hour, the seen and the usual count.
fn strong_anomalies(count: impl Fn(i64) -> Option<f64>) -> Vec<(i64, f64, f64)> {
    let mut detector = Detector::new(HOURLY, 0);
    let findings = (0..28 * 24).filter_map(|hour| {
        let finding = detector.observe(hour * HOUR_S, count(hour)?)?;
        // A finding is strong or slight. Only the first value of an episode can have a slight one.
        finding.is_strong.then_some((hour, finding.observed.round(), finding.baseline.round()))
    });
    findings.collect()
}

/// [`office_count`] with another count in some hours.
fn anomalies_with_count(hours: &[i64], count: f64) -> Vec<(i64, f64, f64)> {
    strong_anomalies(|hour| Some(if hours.contains(&hour) { count } else { office_count(hour) }))
}

#[test]
fn a_count_is_judged_by_its_time_of_the_day_and_of_the_week() {
    let noon = 15 * 24 + 12;
    let night = 15 * 24 + 2;
    let weekend = 19 * 24 + 12;
    assert_eq!(anomalies_with_count(&[], 0.0), []);
    assert_eq!(anomalies_with_count(&[night], 1000.0), [(night, 1000.0, 20.0)]);
    assert_eq!(anomalies_with_count(&[noon], 20.0), [(noon, 20.0, 1000.0)]);
    assert_eq!(anomalies_with_count(&[weekend], 10_000.0), [(weekend, 10_000.0, 20.0)]);
    assert_eq!(anomalies_with_count(&[noon], 2000.0), []);
}

#[test]
fn nothing_is_strong_while_the_week_is_learned() {
    assert_eq!(anomalies_with_count(&[7 * 24 + 12], 1e6), []);
    assert_eq!(anomalies_with_count(&[8 * 24 + 12], 1e6).len(), 1);
}

#[test]
fn an_incident_does_not_hide_the_same_one_on_the_next_day() {
    for count in [0.0, 100_000.0] {
        assert_eq!(anomalies_with_count(&[15 * 24 + 12, 16 * 24 + 12], count).len(), 2);
    }
}

#[test]
fn a_lasting_change_becomes_usual_within_five_days() {
    for count in [0.0, 50_000.0] {
        let anomalies = strong_anomalies(|hour| Some(if hour < 240 { 500.0 } else { count }));
        let (first, last) = (anomalies[0].0, anomalies[anomalies.len() - 1].0);
        assert!(first == 240 && (240 + 24..240 + 120).contains(&last), "{first} to {last}");
    }
}

#[test]
fn a_daily_job_may_be_an_hour_late_but_must_run() {
    let run_job = |start_hour_on_day_12: i64| {
        strong_anomalies(|hour| {
            let runs_at = if hour / 24 == 12 { start_hour_on_day_12 } else { 2 };
            Some(if hour % 24 == runs_at { 6000.0 } else { 0.0 })
        })
    };
    assert_eq!(run_job(3), []);
    assert_eq!(run_job(-1)[0], (12 * 24 + 4, 0.0, 6000.0));
}

#[test]
fn hours_that_were_not_observed_are_not_silence() {
    assert_eq!(
        strong_anomalies(|hour| (!(250..300).contains(&hour)).then(|| office_count(hour))),
        []
    );
}

#[test]
fn a_new_extreme_is_one_slight_finding_unless_chance_explains_it() {
    let findings = |usual: f64, raised: f64| {
        let mut detector = Detector::new(HOURLY, 0);
        let count = |hour| if (300..303).contains(&hour) { raised } else { usual };
        Vec::from_iter((0..400).filter_map(|hour| detector.observe(hour * HOUR_S, count(hour))))
    };
    let from_s = 300 * HOUR_S;
    let to_s = 301 * HOUR_S;
    let slight = SeriesAnomaly {
        from_s,
        to_s,
        observed: 1500.0,
        baseline: 1000.0,
        is_strong: false,
        starts_episode: true,
    };
    assert_eq!(findings(1000.0, 1500.0), [slight]);
    assert_eq!(findings(2.0, 6.0), []);
}

#[test]
fn learning_begins_again_after_a_clock_was_far_ahead() {
    let mut detector = Detector::new(HOURLY, 0);
    detector.observe(1000 * DAY_S, 500.0);
    assert!((0..240).all(|hour| detector.observe(hour * HOUR_S, 500.0).is_none()));
    assert_eq!(detector.observe(240 * HOUR_S, f64::NAN), None);
    assert!(detector.observe(240 * HOUR_S, 0.0).unwrap().is_strong);
}

#[test]
fn a_loaded_state_has_a_fixed_size_and_continues_with_the_same_findings() {
    let count =
        |hour: i64| office_count(hour) * if hour % 101 == 0 { 1000.0 * hour as f64 } else { 1.0 };
    let mut running = Detector::new(HOURLY, 0);
    let mut loaded = Detector::new(HOURLY, 0);
    let mut finding_count = 0;
    for hour in 0..1000 {
        let mut bytes = Vec::new();
        loaded.save(&mut bytes);
        assert!(bytes.len() < 4096);
        loaded = Detector::load(HOURLY, &mut &bytes[..]).unwrap();
        let finding = running.observe(hour * HOUR_S, count(hour));
        assert_eq!(loaded.observe(hour * HOUR_S, count(hour)), finding);
        finding_count += usize::from(finding.is_some());
    }
    assert!(finding_count >= 2, "{finding_count}");
}
