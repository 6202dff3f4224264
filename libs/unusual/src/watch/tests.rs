use blockdb::Code;

use super::*;
use crate::DAY_S;

fn reads(count: u64) -> Activity {
    Activity { reads: Some(count), ..Activity::default() }
}

fn token(number: usize) -> Subject {
    Subject::Token(format!("app{number}"))
}

#[test]
fn the_alert_names_the_peak_and_the_usual_count_and_ends_after_the_incident() {
    let mut watch = Watch::default();
    let mut begun = 0;
    let mut complaints = Vec::new();
    for at_s in (0..10 * DAY_S).step_by(STEP_S as usize) {
        let count = if (9 * DAY_S..9 * DAY_S + HOUR_S).contains(&at_s) { 5000 } else { 50 };
        begun += watch.observe(&token(1), at_s, &reads(count)).len();
        complaints.extend(watch.complaint(at_s + STEP_S));
    }
    assert_eq!(begun, 1);
    let last = complaints.last().unwrap();
    assert!(last.starts_with(r#"token "app1": 60000 reads in the hour until 1970-01-10T01:00:00"#));
    assert!(last.ends_with(", usually 600"), "{last}");
    assert!((24..=36).contains(&complaints.len()), "{}", complaints.len());
}

#[test]
fn the_first_activity_of_an_old_token_or_without_a_token_is_judged_but_not_that_of_a_new_one() {
    let mut watch = Watch::default();
    let now_s = 40 * DAY_S;
    let refused = |count| Activity { refusals: Some(count), ..Activity::default() };
    for at_s in (0..now_s).step_by(STEP_S as usize) {
        watch.observe(&Subject::Anonymous, at_s, &refused(0));
        watch.observe_unused(at_s);
        watch.forget(at_s, |_| true);
    }
    let mut watch = Watch::from_bytes(&watch.to_bytes()).unwrap();
    watch.wake(&token(1), &reads(5000));
    watch.observe(&token(1), now_s, &reads(5000));
    watch.observe(&token(2), now_s, &reads(5000));
    watch.observe(&Subject::Anonymous, now_s, &refused(300));
    let complaint = watch.complaint(now_s + STEP_S).unwrap();
    assert_eq!(
        complaint,
        "token \"app1\": 5000 reads in the hour until 1970-02-10T00:05:00Z, usually 0; \
         clients without a valid token: 300 refusals in the hour until 1970-02-10T00:05:00Z, usually 0"
    );
    let restarted = Watch::from_bytes(&watch.to_bytes()).unwrap();
    assert_eq!(restarted.complaint(now_s + STEP_S), Some(complaint));
}

#[test]
fn the_number_of_subjects_is_limited_and_idle_or_removed_ones_are_forgotten() {
    let mut watch = Watch::default();
    watch.observe(&Subject::Collection("idle".to_owned()), 0, &reads(0));
    for number in 0..=SUBJECTS_MAX {
        watch.observe(&token(number), 0, &reads(1));
    }
    assert_eq!(watch.subjects().count(), SUBJECTS_MAX);
    assert!(!watch.has_room(&token(SUBJECTS_MAX)));
    assert!(watch.has_room(&Subject::Collection("events".to_owned())));

    watch.forget(STEP_S, |subject| *subject != token(0));
    assert!(watch.has_room(&token(SUBJECTS_MAX)));
    watch.observe(&token(1), DAY_S, &reads(1));
    watch.forget(IDLE_S_MAX, |_| true);
    assert_eq!(Vec::from_iter(watch.subjects()), [&token(1)]);
}

#[test]
fn a_saved_state_is_loaded_completely_or_refused() {
    let mut watch = Watch::default();
    for subject in [Subject::Collection("é".to_owned()), token(1), Subject::Anonymous] {
        watch.observe(&subject, DAY_S, &reads(7));
    }
    let bytes = watch.to_bytes();
    assert_eq!(Watch::from_bytes(&bytes).unwrap().to_bytes(), bytes);
    for at in (0..bytes.len()).step_by(97) {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert_eq!(Watch::from_bytes(&changed).unwrap_err().code(), Code::Corrupt);
        assert_eq!(Watch::from_bytes(&bytes[..at]).unwrap_err().code(), Code::Corrupt);
    }
}
