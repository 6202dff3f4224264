use super::*;
use crate::monitor::{AuditCommand, FindingAcceptance};

const ORIGIN: &str = "blockdb.example/shop/orders";

/// A monitor with an absence timeout of 100 microseconds, which has verified one log.
struct Fixture {
    state: MonitorState,
    ignored: Vec<String>,
}

impl Fixture {
    fn new() -> Self {
        let mut fixture = Fixture { state: MonitorState::default(), ignored: Vec::new() };
        assert!(fixture.verified_round(0).is_empty());
        fixture
    }

    fn finish_round(
        &mut self,
        round: RoundResults,
        server_result: Result<(), Error>,
        now_us: i64,
    ) -> Vec<Alarm> {
        self.state.finish_round(round, server_result, &self.ignored, 100, now_us)
    }

    /// A round in which the log was verified.
    fn verified_round(&mut self, now_us: i64) -> Vec<Alarm> {
        let mut round = RoundResults::default();
        self.state.record_verified(ORIGIN, "orders", 5);
        round.record_verified(ORIGIN.to_owned(), "orders".to_owned());
        self.finish_round(round, Ok(()), now_us)
    }

    fn unreachable_round(&mut self, now_us: i64) -> Vec<Alarm> {
        let unavailable_error = Error::new(Code::Unavailable, "no answer");
        self.finish_round(RoundResults::default(), Err(unavailable_error), now_us)
    }

    /// A round in which the server responds, but shows no collection.
    fn empty_round(&mut self, now_us: i64) -> Vec<Alarm> {
        self.finish_round(RoundResults::default(), Ok(()), now_us)
    }

    fn exit_status(&self) -> u8 {
        self.state.worst_problem().map_or(0, |error| error.code().exit_status())
    }
}

#[test]
fn a_silent_server_is_an_alarm_after_the_chosen_time_until_it_answers() {
    let mut fixture = Fixture::new();
    assert!(fixture.unreachable_round(10).is_empty() && fixture.unreachable_round(109).is_empty());
    assert_eq!(fixture.exit_status(), 1);
    let new_alarms = fixture.unreachable_round(110);
    assert_eq!(
        (new_alarms.len(), &*new_alarms[0].subject, new_alarms[0].kind),
        (1, SERVER_SUBJECT, AlarmKind::Absence)
    );
    assert!(fixture.unreachable_round(500).is_empty(), "it is raised once");
    assert_eq!(fixture.exit_status(), 4);
    assert!(fixture.verified_round(600).is_empty());
    assert_eq!(fixture.exit_status(), 1, "the webhook has not received it");
    fixture.state.alarms[0].is_webhook_pending = false;
    fixture.state.prune_resolved_alarms();
    assert_eq!((fixture.exit_status(), fixture.state.alarms.len()), (0, 0));
}

#[test]
fn a_removed_collection_is_an_alarm_even_if_the_server_is_silent_in_between() {
    let mut fixture = Fixture::new();
    assert!(fixture.empty_round(10).is_empty() && fixture.unreachable_round(50).is_empty());
    assert!(fixture.unreachable_round(120).is_empty(), "the server is silent since 50");
    let new_alarms = fixture.empty_round(130);
    assert_eq!((new_alarms.len(), &*new_alarms[0].subject), (1, ORIGIN));
    assert!(new_alarms[0].detail.contains("does not show the collection \"orders\""));
    fixture.ignored.push("orders".to_owned());
    assert!(fixture.empty_round(140).is_empty() && !fixture.state.alarms[0].is_open);
}

#[test]
fn a_contradiction_is_one_alarm_at_once_and_stays_until_it_is_accepted() {
    let mut fixture = Fixture::new();
    let folder = tempfile::tempdir().unwrap();
    let mut journal = Journal::read(folder.path()).unwrap();
    let fork_error = Error::new(Code::IntegrityViolation, "two roots");
    assert_eq!(fixture.state.expected_subject("orders", &["orders".to_owned()]), None);
    let subject = fixture.state.expected_subject("orders", &[]).unwrap();
    let finding = Finding::of_error(&subject, &fork_error).unwrap();
    journal.record(vec![finding], AuditCommand::Monitor, 10).unwrap();
    let new_alarms = fixture.state.follow_journal(&journal, 10);
    assert_eq!((new_alarms.len(), &*new_alarms[0].subject), (1, ORIGIN));
    assert_eq!(
        (new_alarms[0].kind, &*new_alarms[0].detail),
        (AlarmKind::Contradiction, "two roots")
    );

    assert!(
        fixture.verified_round(20).is_empty()
            && fixture.state.follow_journal(&journal, 20).is_empty()
    );
    assert_eq!(fixture.exit_status(), 3, "a server that is sound again does not close it");
    journal.accept(vec![1], FindingAcceptance::default()).unwrap();
    assert!(fixture.state.follow_journal(&journal, 30).is_empty());
    assert_eq!(fixture.exit_status(), 1, "the webhook has not received it");
}

#[test]
fn a_verified_later_log_takes_the_place_of_the_earlier_one() {
    let mut fixture = Fixture::new();
    let later_origin = format!("{ORIGIN}~2");
    let mut round = RoundResults::default();
    fixture.state.record_verified(&later_origin, "orders", 1);
    round.record_verified(later_origin.clone(), "orders".to_owned());
    assert!(
        fixture.finish_round(round, Ok(()), 10).is_empty() && fixture.state.failures.is_empty()
    );
    assert!(fixture.state.logs.keys().eq([&later_origin]));
}

#[test]
fn two_logs_of_one_name_in_the_state_of_an_earlier_version_stay_an_alarm() {
    let mut fixture = Fixture::new();
    let later_origin = format!("{ORIGIN}~2");
    fixture.state.logs.insert(
        later_origin.clone(),
        MonitoredLog {
            collection: "orders".to_owned(),
            size: 1,
            unaudited_commitments: Default::default(),
        },
    );
    for now_us in [10, 110] {
        let mut round = RoundResults::default();
        fixture.state.record_verified(&later_origin, "orders", 1);
        round.record_verified(later_origin.clone(), "orders".to_owned());
        let new_alarms = fixture.finish_round(round, Ok(()), now_us);
        assert_eq!(new_alarms.len(), usize::from(now_us == 110));
    }
    assert!(fixture.state.alarms[0].detail.contains("has another log now"));
    fixture.ignored.push(ORIGIN.to_owned());
    let mut round = RoundResults::default();
    round.record_verified(later_origin, "orders".to_owned());
    assert!(
        fixture.finish_round(round, Ok(()), 120).is_empty() && !fixture.state.alarms[0].is_open
    );
}

#[test]
fn the_state_survives_its_file() {
    let mut fixture = Fixture::new();
    fixture.unreachable_round(10);
    fixture.unreachable_round(200);
    let text = serde_json::to_string(&fixture.state).unwrap();
    assert_eq!(serde_json::from_str::<MonitorState>(&text).unwrap(), fixture.state);
}
