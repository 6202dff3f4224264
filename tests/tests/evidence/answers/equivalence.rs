//! A proof has the records that `find` has, or is refused. The filters and the documents have every spelling of times
//! and amounts, and the collections have every kind of event time.

use std::collections::BTreeSet;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::proof::VerifierKeys;
use blockdb::proof::answer::{MapDefinition, ProvenQuery, ResultForm, check_answer};
use blockdb::{
    AnswerOptions, Code, Collection, CollectionOptions, Document, Durability, Object,
    ProveFindOptions, Timestamp, Value, doc,
};
use blockdb_tests::simulation::campaign::TestCampaign;
use blockdb_tests::simulation::{SimMachine, mix_seeds, tiny_tuning};

use super::forged_log::ForgedLog;

const KEY_COUNT: u64 = 24;
const FILTERS_PER_CASE: usize = 40;
const HOUR_S: i64 = 3600;
/// 2026-02-26T00:00:00Z. The generated times are in the six days after it, around the beginning of a month.
const FIRST_TIME_S: i64 = 1_772_064_000;
const INDEXES: [&[&str]; 7] = [
    &["at"],
    &["$time(at)"],
    &["customer", "at"],
    &["customer", "$time(at)"],
    &["at", "customer"],
    &["amount"],
    &["$number(amount)"],
];

/// Writes a moment, which is given in seconds since 1970.
type TimeSpelling = fn(i64) -> Value;

/// The spellings that documents and filters share.
const TIME_SPELLINGS: [TimeSpelling; 12] = [
    |time| Timestamp::from_micros(time * 1_000_000).into(),
    |time| format!("{}Z", clock(time, 19)).into(),
    |time| format!("{}+02:00", clock(time + 2 * HOUR_S, 19)).into(),
    |time| format!("{}.999999999Z", clock(time - 1, 19)).into(),
    |time| time.into(),
    |time| (time * 1000).into(),
    |time| time.to_string().into(),
    |time| clock(time, 19).into(),
    |time| clock(time, 16).replace('T', " ").into(),
    |time| clock(time, 10).into(),
    |time| clock(time, 7).into(),
    |time| clock(time, 10).rsplit('-').collect::<Vec<_>>().join(".").into(),
];

/// Writes an amount, which is given in halves.
type AmountSpelling = fn(i64) -> Value;

const AMOUNT_SPELLINGS: [AmountSpelling; 5] = [
    |halves| (halves / 2).into(),
    |halves| (halves as f64 / 2.0).into(),
    |halves| format!("{:.2}", halves as f64 / 2.0).into(),
    |halves| format!("{}", halves as f64 / 2.0).into(),
    |halves| format!("{:.2}", halves as f64 / 2.0).replace('.', ",").into(),
];

/// The first characters of a moment in UTC.
fn clock(time_s: i64, length: usize) -> String {
    Timestamp::from_micros(time_s * 1_000_000).to_string()[..length].to_owned()
}

fn pick<T: Copy>(rng: &mut SeededRng, items: &[T]) -> T {
    items[rng.next_below(items.len() as u64) as usize]
}

/// A moment at midnight or an hour next to it, where zones and notations disagree.
fn random_time_s(rng: &mut SeededRng) -> i64 {
    FIRST_TIME_S + (rng.next_below(6) as i64 * 24 + pick(rng, &[0, 0, -1, 1, 12])) * HOUR_S
}

fn random_settings(rng: &mut SeededRng) -> CollectionOptions {
    let mut options = CollectionOptions::new().set("provable", true).set("revisions", true);
    if rng.chance(3, 4) {
        options = options.set("time_field", "at");
        if rng.chance(1, 2) {
            options = options.set("time_zone", pick(rng, &["Europe/Zurich", "Pacific/Auckland"]));
        }
        if rng.chance(1, 4) {
            options = options.set("time_format", pick(rng, &["%d.%m.%Y", "%s"]));
        }
    }
    options
}

/// Most collections have one spelling in a field, and some have two.
fn write_records(rng: &mut SeededRng, collection: &Collection) {
    let first_time_spelling = pick(rng, &TIME_SPELLINGS);
    let other_time_spelling =
        if rng.chance(1, 4) { pick(rng, &TIME_SPELLINGS) } else { first_time_spelling };
    let amount_spellings = [pick(rng, &AMOUNT_SPELLINGS), pick(rng, &AMOUNT_SPELLINGS)];
    for _ in 0..2 * KEY_COUNT {
        let mut document = Object::from_iter([("customer", rng.next_below(2) as i64)]);
        if rng.chance(9, 10) {
            let spell = pick(rng, &[first_time_spelling, other_time_spelling]);
            document.insert("at", spell(random_time_s(rng)));
            document.insert("amount", pick(rng, &amount_spellings)(rng.next_below(24) as i64));
        }
        let key = format!("k{}", rng.next_below(KEY_COUNT));
        collection.put(&key, Document::from_value(&document).unwrap(), None).unwrap();
    }
}

fn random_filter(rng: &mut SeededRng) -> Object {
    let is_time = rng.chance(3, 4);
    let time_spelling = pick(rng, &TIME_SPELLINGS);
    let amount_spelling = pick(rng, &AMOUNT_SPELLINGS);
    let is_decimal = rng.chance(1, 2) && amount_spelling(0).as_str().is_some();
    let mut steps = [rng.next_below(24) as i64, rng.next_below(24) as i64];
    let mut times = [random_time_s(rng), random_time_s(rng)];
    steps.sort_unstable();
    times.sort_unstable();
    let [low, high] = match (is_time, is_decimal) {
        (true, _) => times.map(time_spelling),
        (false, true) => {
            steps.map(|it| Object::from_iter([("$decimal", amount_spelling(it))]).into())
        }
        (false, false) => steps.map(amount_spelling),
    };
    let lower = (pick(rng, &["$gte", "$gt"]), low.clone());
    let upper = (pick(rng, &["$lte", "$lt"]), high);
    let condition = match rng.next_below(10) {
        0 => low,
        1 => pick(rng, &[None, Some("2026-03")])
            .map(|it| Object::from_iter([("$prefix", it)]))
            .into(),
        2 => Object::from_iter([lower]).into(),
        3 => Object::from_iter([upper]).into(),
        _ => Object::from_iter([lower, upper]).into(),
    };
    let fields = if is_time { ["at", "$time(at)"] } else { ["amount", "$number(amount)"] };
    let mut filter = Object::from_iter([(pick(rng, &fields), condition)]);
    if is_time && rng.chance(1, 4) {
        filter.insert("customer", 1);
    }
    filter
}

/// Runs the command that a refusal names. Returns whether it names one.
fn create_advised_index(collection: &Collection, refusal: &str) -> bool {
    let Some((_, command)) = refusal.split_once("`blockdb index create pay ") else { return false };
    let (name, rest) = command.split_once(" '").unwrap();
    let fields: Vec<&str> = rest.split_once('\'').unwrap().0.split(',').collect();
    collection.create_index(name, &fields, Default::default()).unwrap();
    collection.make_provable(name, None).unwrap();
    true
}

/// Returns the number of proofs that have records.
fn run_case(rng: &mut SeededRng, repeat_hint: &str) -> u64 {
    let machine = SimMachine::new(tiny_tuning(), Durability::Sync, 1);
    let db = machine.open().unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let collection = db.create_collection("pay", random_settings(rng)).unwrap();
    for (number, fields) in INDEXES.iter().enumerate().filter(|_| rng.chance(1, 2)) {
        let name = format!("index_{number}");
        collection.create_index(&name, fields, Default::default()).unwrap();
        collection.make_provable(&name, None).unwrap();
    }
    write_records(rng, &collection);
    let size = collection.describe().unwrap().size;
    let mut proofs_with_records = 0;
    for _ in 0..FILTERS_PER_CASE {
        let filter = random_filter(rng);
        let as_of_seq = rng.chance(1, 5).then(|| rng.next_below(size));
        let options = ProveFindOptions { as_of_seq, ..Default::default() };
        let context = format!("{filter:?} as of {as_of_seq:?}\n  {repeat_hint}");
        let mut result = collection.prove_find(filter.clone(), &options);
        if result.as_ref().is_err_and(|it| create_advised_index(&collection, it.detail())) {
            // The rate of statements is limited.
            machine.clock.advance_us(2_000_000);
            result = collection.prove_find(filter.clone(), &options);
            let is_advised_again =
                result.as_ref().is_err_and(|it| it.detail().contains("index create"));
            assert!(!is_advised_again, "{result:?}: {context}");
        }
        let proof = match result {
            Ok(proof) => proof,
            Err(error) => {
                let refusals = [Code::InvalidArgument, Code::PreconditionFailed];
                assert!(refusals.contains(&error.code()), "{error}: {context}");
                continue;
            }
        };

        let moment = blockdb::LogBound::moment(None, as_of_seq).unwrap();
        let query = collection.find(filter.clone()).unwrap().as_of(moment);
        let found: BTreeSet<u64> = match query.all() {
            // Only one of two bounds can be ambiguous, while the whole range is not.
            Err(error) if error.detail().contains("is ambiguous") => continue,
            records => records.unwrap().iter().map(|it| it.seq).collect(),
        };
        let verdict = check_answer(&proof, &keys, AnswerOptions::default()).unwrap();
        let proven: BTreeSet<u64> = verdict.records.iter().map(|it| it.leaf.seq).collect();
        assert_eq!(proven, found, "proven for {}: {context}", verdict.claim.question.filter);
        proofs_with_records += u64::from(!found.is_empty());
    }
    proofs_with_records
}

#[test]
fn a_proof_has_the_records_that_find_has_or_is_refused() {
    let name = "a_proof_has_the_records_that_find_has_or_is_refused";
    let campaign = TestCampaign::begin("answers", name, 400);
    let cases = campaign.case_count;
    campaign.run_rounds(|_, seed| {
        let mut proofs_with_records = 0;
        for number in 0..cases {
            let repeat_hint = format!(
                "case {number}; repeat: BLOCKDB_SEED={seed} cargo test -p blockdb-tests --test evidence equivalence::"
            );
            let mut rng = SeededRng::new(mix_seeds(seed, number));
            proofs_with_records += run_case(&mut rng, &repeat_hint);
        }
        println!("{cases} cases have given {proofs_with_records} proofs with records");
        // Refusing everything would obey the law too.
        assert!(proofs_with_records >= 5 * cases, "only {proofs_with_records} proofs have records");
    });
}

#[test]
fn an_earlier_proof_with_days_on_a_converted_time_is_not_proven() {
    let mut log = ForgedLog::new(1);
    log.put("k", doc! { "at": "2026-03-02T10:00:00Z" });
    let maps = [MapDefinition::new(&["$time(at)"], None).unwrap()];
    let committed = log.commit_maps(&maps, &[]);
    let keys = VerifierKeys::parse(&log.signers.verifier_key_file()).unwrap();
    let filter = |since: &str| doc! { "$time(at)": { "$gte": since } };
    let query = ProvenQuery {
        filter: filter("2026-03-01T00:00:00Z"),
        form: ResultForm::Records,
        as_of_seq: None,
    };
    let record_count = |since: &str| {
        let mut proof = log.honest_proof(&committed, 0, &query, 9);
        proof.head.question.filter = filter(since);
        let verdict = check_answer(&proof.encode(), &keys, AnswerOptions::default());
        verdict.map(|it| it.records.len()).map_err(|error| error.code())
    };
    assert_eq!(record_count("2026-03-01"), Err(Code::Unverified));
    assert_eq!(record_count("2026-03-01T00:00:00Z"), Ok(1));
}
