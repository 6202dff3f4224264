use super::*;

const ORIGIN: &str = "blockdb.example/shop/orders";

/// A monitor with an absence timeout of 100 microseconds, which has verified one log.
struct Case {
    state: State,
    ignored: Vec<String>,
}

impl Case {
    fn new() -> Self {
        let mut case = Case { state: State::default(), ignored: Vec::new() };
        assert!(case.sound(0).is_empty());
        case
    }

    fn end(&mut self, round: Round, answered: Result<(), Error>, now_us: i64) -> Vec<Alarm> {
        self.state.conclude(round, answered, &self.ignored, 100, now_us)
    }

    /// A round in which the log was verified.
    fn sound(&mut self, now_us: i64) -> Vec<Alarm> {
        let mut round = Round::default();
        self.state.note_verified(ORIGIN, "orders", 5);
        round.note_verified(ORIGIN.to_owned(), "orders".to_owned());
        self.end(round, Ok(()), now_us)
    }

    fn silent(&mut self, now_us: i64) -> Vec<Alarm> {
        let silence = Error::new(Code::Unavailable, "no answer");
        self.end(Round::default(), Err(silence), now_us)
    }

    /// A round in which the server responds, but shows no collection.
    fn hidden(&mut self, now_us: i64) -> Vec<Alarm> {
        self.end(Round::default(), Ok(()), now_us)
    }

    fn exit_status(&self) -> u8 {
        self.state.complaint().map_or(0, |error| error.code().exit_status())
    }
}

#[test]
fn a_silent_server_is_an_alarm_after_the_chosen_time_until_it_answers() {
    let mut case = Case::new();
    assert!(case.silent(10).is_empty() && case.silent(109).is_empty());
    assert_eq!(case.exit_status(), 1);
    let raised = case.silent(110);
    assert_eq!((raised.len(), &*raised[0].subject, raised[0].kind), (1, SERVER, Kind::Absence));
    assert!(case.silent(500).is_empty(), "it is raised once");
    assert_eq!(case.exit_status(), 4);
    assert!(case.sound(600).is_empty());
    assert_eq!(case.exit_status(), 1, "the webhook has not received it");
    case.state.alarms[0].is_due = false;
    case.state.forget_settled();
    assert_eq!((case.exit_status(), case.state.alarms.len()), (0, 0));
}

#[test]
fn a_removed_collection_is_an_alarm_even_if_the_server_is_silent_in_between() {
    let mut case = Case::new();
    assert!(case.hidden(10).is_empty() && case.silent(50).is_empty());
    assert!(case.silent(120).is_empty(), "the server is silent since 50");
    let raised = case.hidden(130);
    assert_eq!((raised.len(), &*raised[0].subject), (1, ORIGIN));
    assert!(raised[0].detail.contains("does not show the collection \"orders\""));
    case.ignored.push("orders".to_owned());
    assert!(case.hidden(140).is_empty() && !case.state.alarms[0].is_open);
}

#[test]
fn a_contradiction_is_an_alarm_at_once_and_stays_until_it_is_acknowledged() {
    let mut case = Case::new();
    let mut round = Round::default();
    let fork = Error::new(Code::IntegrityViolation, "two roots");
    round.note_failure(&case.state, "orders", fork);
    let raised = case.end(round, Ok(()), 10);
    assert_eq!((raised.len(), raised[0].kind), (1, Kind::Contradiction));
    assert!(case.sound(20).is_empty());
    assert_eq!(case.exit_status(), 3, "a server that is sound again does not close it");
    assert_eq!((case.state.acknowledge(), case.state.acknowledge()), (1, 0));
    assert_eq!(case.exit_status(), 1, "the webhook has not received it");
}

#[test]
fn a_contradiction_is_an_alarm_before_the_round_ends_and_only_once() {
    let mut case = Case::new();
    let fork = Error::new(Code::IntegrityViolation, "two roots");
    let silence = Error::new(Code::Unavailable, "no answer");
    assert_eq!(case.state.note_contradiction("orders", &silence, &[], 10), None);
    let ignored = ["orders".to_owned()];
    assert_eq!(case.state.note_contradiction("orders", &fork, &ignored, 10), None);
    let raised = case.state.note_contradiction("orders", &fork, &[], 10).unwrap();
    assert_eq!((&*raised.subject, raised.kind), (ORIGIN, Kind::Contradiction));
    assert_eq!(case.exit_status(), 3);
    let mut round = Round::default();
    round.note_failure(&case.state, "orders", fork);
    assert!(case.end(round, Ok(()), 20).is_empty());
}

#[test]
fn a_verified_later_log_takes_the_place_of_the_earlier_one() {
    let mut case = Case::new();
    let later = format!("{ORIGIN}~2");
    let mut round = Round::default();
    case.state.note_verified(&later, "orders", 1);
    round.note_verified(later.clone(), "orders".to_owned());
    assert!(case.end(round, Ok(()), 10).is_empty() && case.state.failures.is_empty());
    assert!(case.state.logs.keys().eq([&later]));
}

#[test]
fn two_logs_of_one_name_in_the_state_of_an_earlier_version_stay_an_alarm() {
    let mut case = Case::new();
    let later = format!("{ORIGIN}~2");
    case.state.logs.insert(
        later.clone(),
        Log { collection: "orders".to_owned(), size: 1, unchecked: Default::default() },
    );
    for now_us in [10, 110] {
        let mut round = Round::default();
        case.state.note_verified(&later, "orders", 1);
        round.note_verified(later.clone(), "orders".to_owned());
        let raised = case.end(round, Ok(()), now_us);
        assert_eq!(raised.len(), usize::from(now_us == 110));
    }
    assert!(case.state.alarms[0].detail.contains("has another log now"));
    case.ignored.push(ORIGIN.to_owned());
    let mut round = Round::default();
    round.note_verified(later, "orders".to_owned());
    assert!(case.end(round, Ok(()), 120).is_empty() && !case.state.alarms[0].is_open);
}

#[test]
fn the_state_survives_its_file() {
    let mut case = Case::new();
    case.silent(10);
    case.silent(200);
    let text = serde_json::to_string(&case.state).unwrap();
    assert_eq!(serde_json::from_str::<State>(&text).unwrap(), case.state);
}
