use blockdb::Code;

use super::*;
use crate::DAY_S;

fn read_activity(count: u64) -> Activity {
    Activity { reads: Some(count), ..Activity::default() }
}

fn token(number: usize) -> ActivitySubject {
    ActivitySubject::Token(format!("app{number}"))
}

#[test]
fn the_alert_names_the_peak_and_the_usual_count_and_ends_after_the_incident() {
    let mut monitor = ActivityMonitor::default();
    let mut incident_count = 0;
    let mut alerts = Vec::new();
    for at_s in (0..10 * DAY_S).step_by(OBSERVATION_STEP_S as usize) {
        let count = if (9 * DAY_S..9 * DAY_S + HOUR_S).contains(&at_s) { 5000 } else { 50 };
        incident_count += monitor.observe(&token(1), at_s, &read_activity(count)).len();
        alerts.extend(monitor.alert_text(at_s + OBSERVATION_STEP_S));
    }
    assert_eq!(incident_count, 1);
    let last = alerts.last().unwrap();
    assert!(last.starts_with(r#"token "app1": 60000 reads in the hour until 1970-01-10T01:00:00"#));
    assert!(last.ends_with(", usually 600"), "{last}");
    assert!((24..=36).contains(&alerts.len()), "{}", alerts.len());
}

#[test]
fn the_first_activity_of_an_old_token_or_without_a_token_is_judged_but_not_that_of_a_new_one() {
    let mut monitor = ActivityMonitor::default();
    let now_s = 40 * DAY_S;
    let refusal_activity = |count| Activity { refusals: Some(count), ..Activity::default() };
    for at_s in (0..now_s).step_by(OBSERVATION_STEP_S as usize) {
        monitor.observe(&ActivitySubject::Anonymous, at_s, &refusal_activity(0));
        monitor.observe_unused_tokens(at_s);
        monitor.prune(at_s, |_| true);
    }
    let mut monitor = ActivityMonitor::from_bytes(&monitor.to_bytes()).unwrap();
    monitor.track_dormant_token(&token(1), &read_activity(5000));
    monitor.observe(&token(1), now_s, &read_activity(5000));
    monitor.observe(&token(2), now_s, &read_activity(5000));
    monitor.observe(&ActivitySubject::Anonymous, now_s, &refusal_activity(300));
    let alert = monitor.alert_text(now_s + OBSERVATION_STEP_S).unwrap();
    assert_eq!(
        alert,
        "token \"app1\": 5000 reads in the hour until 1970-02-10T00:05:00Z, usually 0; \
         clients without a valid token: 300 refusals in the hour until 1970-02-10T00:05:00Z, usually 0"
    );
    let restarted = ActivityMonitor::from_bytes(&monitor.to_bytes()).unwrap();
    assert_eq!(restarted.alert_text(now_s + OBSERVATION_STEP_S), Some(alert));
}

#[test]
fn the_number_of_subjects_is_limited_and_idle_or_removed_ones_are_forgotten() {
    let mut monitor = ActivityMonitor::default();
    monitor.observe(&ActivitySubject::Collection("idle".to_owned()), 0, &read_activity(0));
    for number in 0..=SUBJECTS_MAX {
        monitor.observe(&token(number), 0, &read_activity(1));
    }
    assert_eq!(monitor.subjects().count(), SUBJECTS_MAX);
    assert!(!monitor.has_capacity(&token(SUBJECTS_MAX)));
    assert!(monitor.has_capacity(&ActivitySubject::Collection("events".to_owned())));

    monitor.prune(OBSERVATION_STEP_S, |subject| *subject != token(0));
    assert!(monitor.has_capacity(&token(SUBJECTS_MAX)));
    monitor.observe(&token(1), DAY_S, &read_activity(1));
    monitor.prune(IDLE_S_MAX, |_| true);
    assert_eq!(Vec::from_iter(monitor.subjects()), [&token(1)]);
}

#[test]
fn a_saved_state_is_loaded_completely_or_refused() {
    let mut monitor = ActivityMonitor::default();
    for subject in
        [ActivitySubject::Collection("é".to_owned()), token(1), ActivitySubject::Anonymous]
    {
        monitor.observe(&subject, DAY_S, &read_activity(7));
    }
    let bytes = monitor.to_bytes();
    assert_eq!(ActivityMonitor::from_bytes(&bytes).unwrap().to_bytes(), bytes);
    for offset in (0..bytes.len()).step_by(97) {
        let mut corrupted_bytes = bytes.clone();
        corrupted_bytes[offset] ^= 1;
        assert_eq!(
            ActivityMonitor::from_bytes(&corrupted_bytes).unwrap_err().code(),
            Code::Corrupt
        );
        assert_eq!(
            ActivityMonitor::from_bytes(&bytes[..offset]).unwrap_err().code(),
            Code::Corrupt
        );
    }
}
