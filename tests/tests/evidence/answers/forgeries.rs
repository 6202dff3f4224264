//! Valid completeness proofs of each form, and the forgeries that a verifier must refuse. The name of a
//! forgery begins with its number.
//!
//! A *map* is a sorted index of the log, by key or by fields. It consists of *runs*, each for a range of
//! leaves. A proof (`Answer`) has a `head` with the query and the map commitment, and pages. They show the
//! entries in the query's range of the map (its *window*), and the *neighbour* on each side of it.
//! In the names of cases, an "ending" is a tombstone entry, and a "statement" is a map commitment.

use std::ops::Range;

use blockdb::proof::answer::hashes::{chain, chain_end_message, hash};
use blockdb::proof::answer::{
    Answer, Bound, DisclosedEntry, DisclosedRun, EntryContent, MapDefinition, Page, ProvenQuery,
    ResultForm, RunningTotals, ValueKinds, bound_after_prefix, key_bound,
};
use blockdb::proof::{Checkpoint, ConsistencyProof, LeafKind, consistency_path};
use blockdb::{Document, Timestamp, doc};
use blockdb_tests::vectors::ORIGIN;

use super::ProofCase;
use super::forged_log::{CommittedMaps, ForgedLog};

const KEY_MAP: usize = 0;
const CUSTOMER_MAP: usize = 1;
const CITY_MAP: usize = 2;
const TIME_MAP: usize = 3;

/// A log with four maps of three runs. Key `k07` has the revisions at `k07_seqs`, `k03` has moved to customer 4, and `k11` and `k12` are erased.
struct OrdersFixture {
    log: ForgedLog,
    /// The first revision of each key.
    first_seqs: Vec<u64>,
    k07_seqs: Vec<u64>,
    k03_update_seq: u64,
    erasure_seqs: [u64; 2],
    committed: CommittedMaps,
}

fn map_definitions() -> Vec<MapDefinition> {
    let definition_for = |fields: &[&str], sum| MapDefinition::new(fields, sum).unwrap();
    vec![
        definition_for(&[], None),
        definition_for(&["customer", "n"], Some("amount")),
        definition_for(&["to.city", "$actor"], None),
        definition_for(&["$time(at)"], Some("n")),
    ]
}

fn order(n: i64, customer: i64) -> Document {
    let amount = format!("{n}.25");
    let time_text = format!("2026-01-{:02}T12:00:00+01:00", n + 1);
    match n % 2 {
        0 => {
            doc! { "n": n, "customer": customer, "amount": amount, "at": time_text, "to": { "city": "Oslo" } }
        }
        _ => {
            doc! { "n": n, "customer": customer, "amount": amount, "at": time_text, "to.city": "Osnabrück" }
        }
    }
}

fn proven_query(filter: Document, form: ResultForm) -> ProvenQuery {
    ProvenQuery { filter, form, as_of_seq: None }
}

fn key_query(key: &str) -> ProvenQuery {
    proven_query(doc! { "$key": key }, ResultForm::Records)
}

fn query_as_of(query: ProvenQuery, seq: u64) -> ProvenQuery {
    ProvenQuery { as_of_seq: Some(seq), ..query }
}

fn customer_query(customer: i64, form: ResultForm) -> ProvenQuery {
    proven_query(doc! { "customer": customer }, form)
}

fn key_range_query(low: &str, high: &str) -> ProvenQuery {
    proven_query(doc! { "$key": { "$gte": low, "$lte": high } }, ResultForm::Records)
}

impl OrdersFixture {
    fn new(collection_number: u8) -> OrdersFixture {
        let mut log = ForgedLog::new(collection_number);
        let mut first_seqs = Vec::new();
        let mut k07_seqs = Vec::new();
        let mut run_ends = Vec::new();
        for n in 0..20 {
            first_seqs.push(log.put(&format!("k{n:02}"), order(n, n % 5)));
            if n >= 7 && n % 3 == 1 {
                k07_seqs.push(if n == 7 { first_seqs[7] } else { log.put("k07", order(7, 2)) });
            }
            run_ends.extend((n == 8 || n == 16).then(|| log.seal()));
        }
        let k03_update_seq = log.put("k03", order(3, 4));
        let erasures = [log.erase(&[first_seqs[11]]), log.erase(&[first_seqs[12]])];
        let committed = log.commit_maps(&map_definitions(), &run_ends);
        OrdersFixture {
            log,
            first_seqs,
            k07_seqs,
            k03_update_seq,
            erasure_seqs: erasures,
            committed,
        }
    }

    fn honest_proof(&self, map: usize, query: &ProvenQuery) -> Answer {
        self.log.honest_proof(&self.committed, map, query, 100)
    }

    fn to_case(&self, name: &str, proof: &Answer) -> ProofCase {
        let keys = self.log.signers.verifier_key_file();
        let query = proof.head.question.clone();
        ProofCase {
            name: name.to_owned(),
            proof: proof.encode(),
            verifier_keys: keys,
            query,
            sum_field: None,
            since_checkpoint: None,
            witnesses_min: 0,
        }
    }

    /// Returns the case for the honest proof, after `edit` has changed it.
    fn edited_case(
        &self,
        name: &str,
        map: usize,
        query: &ProvenQuery,
        edit: impl FnOnce(&mut Answer),
    ) -> ProofCase {
        let mut proof = self.honest_proof(map, query);
        edit(&mut proof);
        self.to_case(name, &proof)
    }

    /// Returns a proof for `requested_query` that has the true page of `substituted_query`, with the bounds of `requested_query`.
    fn relabelled_case(
        &self,
        name: &str,
        map: usize,
        requested_query: &ProvenQuery,
        substituted_query: &ProvenQuery,
    ) -> ProofCase {
        let page = self.honest_proof(map, substituted_query).pages.remove(0);
        self.edited_case(name, map, requested_query, |it| {
            it.pages =
                vec![Page { from: it.pages[0].from.clone(), to: it.pages[0].to.clone(), ..page }]
        })
    }

    /// The true page of any window of the keys, with the records of the form `history`.
    fn history_page(&self, window: Range<Bound>) -> Page {
        self.log.proof_page(
            &self.committed.runs[KEY_MAP],
            &proven_query(doc! {}, ResultForm::History),
            window,
            100,
        )
    }

    fn replace_leaves(&self, proof: &mut Answer, seqs: &[u64]) {
        (proof.pages[0].leaves, proof.pages[0].path) = self.log.leaves_with_proof(seqs);
    }

    fn with_consistency_proof(&self, held_size: u64, mut proof: Answer) -> Answer {
        let path = consistency_path(&self.log.ledger.tiles(), held_size, self.log.size()).unwrap();
        proof.head.since = Some(ConsistencyProof { held_size, path });
        proof
    }
}

/// A valid proof, the sequence numbers of its records, and its count and sum.
type ValidCase = (ProofCase, Vec<u64>, Option<(u64, String)>);

pub fn valid_cases() -> Vec<ValidCase> {
    let fixture = OrdersFixture::new(1);
    let OrdersFixture { first_seqs, k07_seqs, k03_update_seq, log, committed, .. } = &fixture;
    let first_seqs_of =
        |key_numbers: &[usize]| key_numbers.iter().map(|n| first_seqs[*n]).collect::<Vec<_>>();
    let newest_k07_seq = k07_seqs[4];
    let records_query = |filter| proven_query(filter, ResultForm::Records);
    let noon = Timestamp::parse("2026-01-02T11:00:00Z").unwrap();
    let record_cases = [
        ("the newest revision", KEY_MAP, key_query("k07"), vec![newest_k07_seq]),
        ("an absent key", KEY_MAP, key_query("k075"), vec![]),
        ("a key before all", KEY_MAP, key_query("\0"), vec![]),
        ("an erased key", KEY_MAP, key_query("k11"), vec![]),
        (
            "an earlier revision",
            KEY_MAP,
            query_as_of(key_query("k07"), k07_seqs[2] + 1),
            vec![k07_seqs[2]],
        ),
        ("a key before it was written", KEY_MAP, query_as_of(key_query("k19"), 5), vec![]),
        (
            "a history",
            KEY_MAP,
            proven_query(doc! { "$key": { "$eq": "k07" } }, ResultForm::History),
            k07_seqs.clone(),
        ),
        (
            "keys between two",
            KEY_MAP,
            key_range_query("k06", "k08"),
            vec![first_seqs[6], newest_k07_seq, first_seqs[8]],
        ),
        (
            "earlier keys between two",
            KEY_MAP,
            query_as_of(key_range_query("k06", "k09"), k07_seqs[3]),
            [first_seqs_of(&[6]), vec![k07_seqs[3]], first_seqs_of(&[8, 9])].concat(),
        ),
        (
            "a prefix with erased keys",
            KEY_MAP,
            records_query(doc! { "$key": { "$prefix": "k1" } }),
            first_seqs_of(&[10, 13, 14, 15, 16, 17, 18, 19]),
        ),
        (
            "a value with an ending",
            CUSTOMER_MAP,
            customer_query(3, ResultForm::Records),
            first_seqs_of(&[8, 13, 18]),
        ),
        (
            "a value before its ending",
            CUSTOMER_MAP,
            query_as_of(customer_query(3, ResultForm::Records), k03_update_seq - 1),
            first_seqs_of(&[3, 8, 13, 18]),
        ),
        (
            "a value and a range",
            CUSTOMER_MAP,
            records_query(doc! { "customer": 4.0, "n": { "$gt": 2.5, "$lt": 14 } }),
            vec![*k03_update_seq, first_seqs[4], first_seqs[9]],
        ),
        (
            "a decimal",
            CUSTOMER_MAP,
            records_query(doc! { "customer": { "$decimal": "1.00" }, "n": { "$lte": 6 } }),
            first_seqs_of(&[1, 6]),
        ),
        ("null", CUSTOMER_MAP, records_query(doc! { "customer": null }), vec![]),
        (
            "a name with a dot",
            CITY_MAP,
            query_as_of(
                records_query(doc! { "to.city": "Osnabrück", "$actor": "ada" }),
                first_seqs[5],
            ),
            first_seqs_of(&[1, 3, 5]),
        ),
        (
            "a time as text",
            TIME_MAP,
            records_query(doc! { "$time(at)": { "$lt": "2026-01-02T12:00:00Z" } }),
            first_seqs_of(&[0, 1]),
        ),
        ("a timestamp", TIME_MAP, records_query(doc! { "$time(at)": noon }), first_seqs_of(&[1])),
    ];
    let mut cases = Vec::new();
    for (name, map, query, seqs) in record_cases {
        let single_page = fixture.honest_proof(map, &query);
        let paged = log.honest_proof(committed, map, &query, 2);
        cases.extend(
            (paged != single_page).then(|| {
                (fixture.to_case(&format!("{name}, in pages"), &paged), seqs.clone(), None)
            }),
        );
        cases.push((fixture.to_case(name, &single_page), seqs, None));
    }
    for (name, map, filter, count, sum) in [
        ("totals of a value", CUSTOMER_MAP, doc! { "customer": 2 }, 3, "26.75"),
        ("totals of a range", CUSTOMER_MAP, doc! { "customer": { "$gte": 3 } }, 8, "90"),
        ("totals of nothing", CUSTOMER_MAP, doc! { "customer": 9 }, 0, "0"),
        ("totals without a sum", CITY_MAP, doc! {}, 18, ""),
    ] {
        let case = fixture
            .to_case(name, &fixture.honest_proof(map, &proven_query(filter, ResultForm::Totals)));
        cases.push((
            ProofCase { sum_field: (map == CUSTOMER_MAP).then_some("amount"), ..case },
            vec![],
            Some((count, sum.to_owned())),
        ));
    }
    // The client holds the checkpoint at the end of the first run.
    let held_size = committed.commitment.maps[KEY_MAP].ends[0];
    let case = fixture.to_case(
        "a later checkpoint",
        &fixture
            .with_consistency_proof(held_size, fixture.honest_proof(KEY_MAP, &key_query("k00"))),
    );
    cases.push((
        ProofCase { since_checkpoint: Some(log.signed_checkpoint(held_size)), ..case },
        first_seqs_of(&[0]),
        None,
    ));
    cases
}

pub fn forged_cases() -> Vec<ProofCase> {
    let fixture = OrdersFixture::new(1);
    [
        entry_forgeries(&fixture),
        neighbour_forgeries(&fixture),
        record_forgeries(&fixture),
        page_forgeries(&fixture),
        query_forgeries(&fixture),
        unused_data_forgeries(&fixture),
        commitment_forgeries(),
        value_kind_forgeries(),
    ]
    .concat()
}

/// Removes the fully disclosed entries that `is_hidden` accepts by their `seq` and `by`. In a tombstone, `by`
/// is the sequence number of the superseding revision; otherwise it is 0. A run's `inside` counts its entries
/// between the bounds of the page.
fn hide_entries(page: &mut Page, is_hidden: impl Fn(u64, u64) -> bool) {
    for run in &mut page.runs {
        let count_before = run.entries.len();
        run.entries.retain(
            |entry| !matches!(entry.content, EntryContent::Whole { seq, by, .. } if is_hidden(seq, by)),
        );
        run.inside -= (count_before - run.entries.len()) as u64;
    }
}

fn entry_forgeries(fixture: &OrdersFixture) -> Vec<ProofCase> {
    let first_seqs = &fixture.first_seqs;
    let k07_seqs = &fixture.k07_seqs;
    let three_keys = key_range_query("k00", "k02");
    let mut cases = vec![
        fixture.relabelled_case(
            "1 the first entry becomes a neighbour",
            KEY_MAP,
            &three_keys,
            &key_range_query("k01", "k02"),
        ),
        fixture.relabelled_case(
            "1 the last entry becomes a neighbour",
            KEY_MAP,
            &three_keys,
            &key_range_query("k00", "k01"),
        ),
        fixture.relabelled_case(
            "1 an entry below the window",
            KEY_MAP,
            &key_range_query("k01", "k02"),
            &three_keys,
        ),
        fixture.relabelled_case(
            "1 an entry above the window",
            KEY_MAP,
            &key_range_query("k00", "k01"),
            &three_keys,
        ),
        fixture.edited_case("1 a middle entry is missing", KEY_MAP, &three_keys, |it| {
            hide_entries(&mut it.pages[0], |seq, _| seq == first_seqs[1]);
            fixture.replace_leaves(it, &[first_seqs[0], first_seqs[2]]);
        }),
        fixture.edited_case(
            "2 an older revision, with its true bounds",
            KEY_MAP,
            &key_query("k07"),
            |it| {
                it.pages = fixture
                    .honest_proof(KEY_MAP, &query_as_of(key_query("k07"), k07_seqs[3]))
                    .pages;
            },
        ),
        fixture.edited_case(
            "2 an older revision, with the newest as a neighbour",
            KEY_MAP,
            &key_query("k07"),
            |it| {
                let older = fixture
                    .honest_proof(KEY_MAP, &query_as_of(key_query("k07"), k07_seqs[3]))
                    .pages
                    .remove(0);
                it.pages[0] = Page { to: it.pages[0].to.clone(), ..older };
            },
        ),
        fixture.edited_case("2 a window after all revisions", KEY_MAP, &key_query("k07"), |it| {
            it.pages[0] = fixture.history_page(
                Bound { seq: k07_seqs[4] + 1, ..key_bound("k07") }..it.pages[0].to.clone(),
            );
        }),
        fixture.relabelled_case(
            "3 the absence of a key of the tail",
            KEY_MAP,
            &key_query("k19"),
            &key_query("k185"),
        ),
        fixture.relabelled_case(
            "3 the absence of a key of the oldest run",
            KEY_MAP,
            &key_query("k01"),
            &key_query("k005"),
        ),
        fixture.edited_case("4 a missing run", KEY_MAP, &key_query("k185"), |it| {
            drop(it.pages[0].runs.pop())
        }),
        fixture.edited_case("4 a repeated run", KEY_MAP, &key_query("k185"), |it| {
            it.pages[0].runs[2] = it.pages[0].runs[1].clone()
        }),
        fixture.edited_case("4 exchanged runs", KEY_MAP, &key_query("k185"), |it| {
            it.pages[0].runs.swap(0, 1)
        }),
        fixture.edited_case(
            "10 a hidden ending",
            CUSTOMER_MAP,
            &customer_query(3, ResultForm::Records),
            |it| {
                hide_entries(&mut it.pages[0], |_, by| by > 0);
                fixture.replace_leaves(it, &[3, 8, 13, 18].map(|n| first_seqs[n]));
            },
        ),
        fixture.edited_case(
            "10 an invented ending",
            CUSTOMER_MAP,
            &customer_query(0, ResultForm::Records),
            |it| {
                let run = &mut it.pages[0].runs[0];
                let mut tombstone = run.entries[1].clone();
                if let EntryContent::Whole { by, .. } = &mut tombstone.content {
                    *by = first_seqs[1];
                }
                run.entries.insert(2, tombstone);
                run.inside += 1;
                fixture.replace_leaves(it, &[5, 10, 15].map(|n| first_seqs[n]));
            },
        ),
        fixture.edited_case(
            "14 a history without a middle revision",
            KEY_MAP,
            &proven_query(doc! { "$key": "k07" }, ResultForm::History),
            |it| {
                hide_entries(&mut it.pages[0], |seq, _| seq == k07_seqs[2]);
                fixture.replace_leaves(it, &[0, 1, 3, 4].map(|i| k07_seqs[i]));
            },
        ),
    ];
    type Edit = fn(&mut DisclosedRun);
    // n (`count`) is the number of entries of the run, i (`below`) the position of the lower neighbour, and
    // m (`inside`) the number of entries between the bounds.
    let count_edits: [(&str, Edit); 7] = [
        ("a larger n", |run| run.count += 1),
        ("a smaller n", |run| run.count -= 1),
        ("a larger i", |run| run.below += 1),
        ("a larger m", |run| run.inside += 1),
        ("the largest n", |run| run.count = u64::MAX),
        ("an i that overflows", |run| run.below = u64::MAX),
        ("an m that overflows", |run| run.inside = u64::MAX - run.below),
    ];
    for (description, edit) in count_edits {
        cases.push(fixture.edited_case(&format!("9 {description}"), KEY_MAP, &three_keys, |it| {
            edit(&mut it.pages[0].runs[0])
        }));
        let totals = customer_query(2, ResultForm::Totals);
        cases.push(fixture.edited_case(
            &format!("9 {description} in totals"),
            CUSTOMER_MAP,
            &totals,
            |it| edit(&mut it.pages[0].runs[1]),
        ));
    }
    cases
}

/// Discloses only the first `length` bytes of an entry. Its hash stays the same: it is a chain over the bytes
/// from the last to the first, which starts from the secret `blind`. `rest` is the hash of the hidden part.
fn truncate_entry(entry: &mut DisclosedEntry, length: usize) {
    let (bytes, rest) = match &entry.content {
        EntryContent::Whole { value, seq, by, blind } => {
            (value, hash(&chain_end_message(blind, *seq, *by)))
        }
        EntryContent::Cut { bytes, rest } => (bytes, *rest),
    };
    entry.content =
        EntryContent::Cut { bytes: bytes[..length].to_vec(), rest: chain(&bytes[length..], rest) };
}

fn neighbour_forgeries(fixture: &OrdersFixture) -> Vec<ProofCase> {
    let k01_bound = key_bound("k01");
    let k07_seqs = &fixture.k07_seqs;
    let page_after_k01 =
        fixture.history_page(bound_after_prefix(&k01_bound.bytes)..key_bound("k015"));
    let page_after_k01 = Page {
        from: k01_bound.clone(),
        to: bound_after_prefix(&k01_bound.bytes),
        ..page_after_k01
    };
    vec![
        fixture.edited_case(
            "5 neighbours that are not adjacent",
            KEY_MAP,
            &key_query("k01"),
            |it| {
                hide_entries(&mut it.pages[0], |seq, _| seq == fixture.first_seqs[1]);
                it.pages[0].from = k01_bound.clone();
                fixture.replace_leaves(it, &[]);
            },
        ),
        fixture.edited_case(
            "6 the match as the lower neighbour",
            KEY_MAP,
            &key_query("k01"),
            |it| it.pages = vec![page_after_k01.clone()],
        ),
        fixture.edited_case(
            "7 a neighbour that is cut to the beginning of the bound",
            KEY_MAP,
            &key_query("k01"),
            |it| {
                it.pages = vec![page_after_k01.clone()];
                truncate_entry(&mut it.pages[0].runs[0].entries[0], 3);
            },
        ),
        fixture.edited_case(
            "8 a cut neighbour that equals a bound with a position",
            KEY_MAP,
            &query_as_of(key_query("k07"), k07_seqs[4]),
            |it| {
                let mut older = fixture
                    .honest_proof(KEY_MAP, &query_as_of(key_query("k07"), k07_seqs[3]))
                    .pages
                    .remove(0);
                truncate_entry(
                    older.runs[2].entries.last_mut().unwrap(),
                    key_bound("k07").bytes.len(),
                );
                it.pages[0] = Page { to: it.pages[0].to.clone(), ..older };
            },
        ),
    ]
}

fn record_forgeries(fixture: &OrdersFixture) -> Vec<ProofCase> {
    let first_seqs = &fixture.first_seqs;
    vec![
        fixture.edited_case("11 an entry without its record", KEY_MAP, &key_query("k01"), |it| {
            fixture.replace_leaves(it, &[])
        }),
        fixture.edited_case("11 an entry with another record", KEY_MAP, &key_query("k01"), |it| {
            fixture.replace_leaves(it, &[first_seqs[2]])
        }),
        fixture.edited_case(
            "12 a document that is not in the log",
            KEY_MAP,
            &key_query("k01"),
            |it| {
                it.pages[0].leaves[0].opening.as_mut().unwrap().body =
                    order(1, 3).as_bytes().to_vec();
            },
        ),
        fixture.edited_case("12 a record of another log", KEY_MAP, &key_query("k01"), |it| {
            it.pages[0].leaves = OrdersFixture::new(2).log.leaves_with_proof(&[first_seqs[1]]).0;
        }),
        fixture.edited_case("13 a withheld body", KEY_MAP, &key_query("k01"), |it| {
            it.pages[0].leaves[0].opening = None
        }),
        fixture.edited_case(
            "13 an erased body without its erasure",
            KEY_MAP,
            &key_query("k11"),
            |it| fixture.replace_leaves(it, &[first_seqs[11]]),
        ),
        fixture.edited_case("13 the erasure of another record", KEY_MAP, &key_query("k11"), |it| {
            fixture.replace_leaves(it, &[first_seqs[11], fixture.erasure_seqs[1]])
        }),
    ]
}

fn page_forgeries(fixture: &OrdersFixture) -> Vec<ProofCase> {
    let paged_proof =
        fixture.log.honest_proof(&fixture.committed, KEY_MAP, &key_range_query("k13", "k18"), 2);
    let edited = |name: &str, edit: &dyn Fn(&mut Vec<Page>)| {
        let mut proof = paged_proof.clone();
        edit(&mut proof.pages);
        fixture.to_case(name, &proof)
    };
    let low = key_bound("k07");
    let middle = Bound { seq: fixture.k07_seqs[1], ..key_bound("k07") };
    let as_of_query = query_as_of(key_range_query("k", "k9"), fixture.first_seqs[2]);
    vec![
        edited("15 the first page is missing", &|pages| drop(pages.remove(0))),
        edited("15 a middle page is missing", &|pages| drop(pages.remove(1))),
        edited("15 the last page is missing", &|pages| drop(pages.pop())),
        edited("16 a repeated page", &|pages| pages.insert(1, pages[1].clone())),
        edited("16 overlapping pages", &|pages| {
            pages[1] = fixture.history_page(key_bound("k14")..pages[1].to.clone())
        }),
        edited("16 a page of other runs", &|pages| {
            let runs = OrdersFixture::new(1).log.build_runs(&MapDefinition::default(), &[5, 9]);
            pages[1] = fixture.log.proof_page(
                &runs,
                &paged_proof.head.question,
                pages[1].from.clone()..pages[1].to.clone(),
                2,
            );
        }),
        fixture.edited_case(
            "17 a page that ends within a key",
            KEY_MAP,
            &key_range_query("k07", "k07"),
            |it| {
                let newest = fixture.honest_proof(KEY_MAP, &key_query("k07")).pages.remove(0);
                let rest = Page {
                    leaves: newest.leaves,
                    path: newest.path,
                    ..fixture.history_page(middle.clone()..bound_after_prefix(&low.bytes))
                };
                it.pages = vec![fixture.history_page(low.clone()..middle.clone()), rest];
            },
        ),
        fixture.edited_case(
            "17 a page that ends within the beginning of many keys",
            KEY_MAP,
            &as_of_query,
            |it| {
                let (from, to) = (it.pages[0].from.clone(), it.pages[0].to.clone());
                let partial_bound =
                    Bound { bytes: b"\x20k0".to_vec(), seq: fixture.first_seqs[2] + 1 };
                let rest = fixture.log.proof_page(
                    &fixture.committed.runs[KEY_MAP],
                    &as_of_query,
                    bound_after_prefix(&partial_bound.bytes)..to,
                    100,
                );
                it.pages = vec![fixture.history_page(from..partial_bound), rest];
            },
        ),
    ]
}

fn query_forgeries(fixture: &OrdersFixture) -> Vec<ProofCase> {
    let wide = key_range_query("k00", "k02");
    let narrow = key_range_query("k00", "k01");
    let substituted_case =
        |name: &str, map, requested_query: ProvenQuery, substituted_query: &ProvenQuery| {
            ProofCase {
                query: requested_query,
                ..fixture.to_case(name, &fixture.honest_proof(map, substituted_query))
            }
        };
    let totals = customer_query(2, ResultForm::Totals);
    let ranged_totals =
        proven_query(doc! { "customer": 2, "n": { "$lt": 10 } }, ResultForm::Totals);
    vec![
        substituted_case("18 a narrower filter", KEY_MAP, wide.clone(), &narrow),
        substituted_case(
            "18 totals instead of records",
            CUSTOMER_MAP,
            customer_query(2, ResultForm::Records),
            &totals,
        ),
        substituted_case(
            "18 an earlier as_of_seq",
            KEY_MAP,
            key_query("k07"),
            &query_as_of(key_query("k07"), fixture.k07_seqs[0]),
        ),
        fixture.edited_case("18 the pages of a narrower filter", KEY_MAP, &wide, |it| {
            it.pages = fixture.honest_proof(KEY_MAP, &key_range_query("k01", "k02")).pages;
        }),
        fixture.edited_case(
            "24 an as_of_seq after the statement",
            KEY_MAP,
            &key_query("k00"),
            |it| it.head.question.as_of_seq = Some(1000),
        ),
        fixture.edited_case("22 the checkpoint of another origin", KEY_MAP, &wide, |it| {
            let Checkpoint { size, root, .. } = fixture.log.checkpoint(fixture.log.size());
            let other = Checkpoint::new(&format!("{ORIGIN}s"), size, root).unwrap();
            it.head.checkpoint = other.sign(&[&fixture.log.signers.log_key]).unwrap().to_string();
        }),
        fixture.edited_case("19 a map with other fields", CUSTOMER_MAP, &totals, |it| {
            it.head.map = CITY_MAP as u64
        }),
        ProofCase {
            sum_field: Some("amount"),
            ..fixture.to_case(
                "19 a map with another sum",
                &fixture.honest_proof(TIME_MAP, &proven_query(doc! {}, ResultForm::Totals)),
            )
        },
        fixture.edited_case("20 changed totals", CUSTOMER_MAP, &totals, |it| {
            if let RunningTotals::Open(_, before) = &mut it.pages[0].runs[0].entries[0].running {
                before.count = before.count.wrapping_add(1);
            }
        }),
        fixture.relabelled_case(
            "20 totals of other positions",
            CUSTOMER_MAP,
            &totals,
            &ranged_totals,
        ),
        fixture.edited_case("20 hidden totals", CUSTOMER_MAP, &totals, |it| {
            let first = &mut it.pages[0].runs[0].entries[0];
            if let RunningTotals::Open(mask, before) = first.running {
                first.running = RunningTotals::Hidden(hash(
                    &blockdb::proof::answer::hashes::masked_totals_message(&mask, &before),
                ));
            }
        }),
    ]
}

fn unused_data_forgeries(fixture: &OrdersFixture) -> Vec<ProofCase> {
    let k01_query = key_query("k01");
    let valid_case = fixture
        .to_case("26 bytes after the last page", &fixture.honest_proof(KEY_MAP, &key_query("k01")));
    vec![
        fixture.edited_case("26 a hash of a run", KEY_MAP, &k01_query, |it| {
            it.pages[0].runs[0].path.push([0; 32])
        }),
        fixture.edited_case("26 a hash of the head", KEY_MAP, &k01_query, |it| {
            it.head.path.push([0; 32])
        }),
        fixture.edited_case("26 a hash without leaves", KEY_MAP, &key_query("k015"), |it| {
            it.pages[0].path.push([0; 32])
        }),
        fixture.edited_case("26 an entry", KEY_MAP, &k01_query, |it| {
            let entries = &mut it.pages[0].runs[0].entries;
            entries.push(entries[2].clone());
        }),
        fixture.edited_case("26 a record", KEY_MAP, &k01_query, |it| {
            fixture.replace_leaves(it, &fixture.first_seqs[1..3])
        }),
        fixture.edited_case("26 an erasure", KEY_MAP, &k01_query, |it| {
            fixture.replace_leaves(it, &[fixture.first_seqs[1], fixture.erasure_seqs[0]])
        }),
        ProofCase { proof: [&valid_case.proof[..], &[0xf6]].concat(), ..valid_case },
    ]
}

/// Returns the forgeries that need other leaves in the log.
fn commitment_forgeries() -> Vec<ProofCase> {
    let forged_case = |name: &str, build_proof: &dyn Fn(&mut OrdersFixture) -> Answer| {
        let mut fixture = OrdersFixture::new(1);
        let proof = build_proof(&mut fixture);
        fixture.to_case(name, &proof)
    };
    // The absence of k20, which is written after the first map commitment.
    let absence_proof = |fixture: &OrdersFixture, seqs: &[u64]| {
        let mut proof = fixture.honest_proof(KEY_MAP, &key_query("k20"));
        (proof.head.leaves, proof.head.path) = fixture.log.leaves_with_proof(seqs);
        proof
    };
    let append_k20 =
        |fixture: &mut OrdersFixture| (fixture.log.put("k20", order(20, 0)), fixture.log.seal());
    let recommit_with_end = |fixture: &mut OrdersFixture, end: u64| {
        let runs = vec![fixture.committed.runs[KEY_MAP].clone()];
        fixture.log.commit_runs(runs, |it| (it.end, it.maps[0].ends[2]) = (end, end)).seq
    };
    let mut cases = vec![
        forged_case("12 a record that does not match the filter", &|fixture| {
            let mut runs = fixture.log.build_runs(&map_definitions()[CUSTOMER_MAP], &[]);
            runs[0] = fixture.log.forge_run(&runs[0], |entries| {
                (entries[0].1.seq, entries[0].1.chain_hash) = (fixture.first_seqs[1], [0; 32])
            });
            let (committed, requested_query) = (
                fixture.log.commit_runs(vec![runs], |_| {}),
                customer_query(0, ResultForm::Records),
            );
            let window = requested_query.window(&map_definitions()[CUSTOMER_MAP], &[]).unwrap();
            Answer {
                head: fixture.log.proof_head(&committed, 0, &requested_query),
                pages: vec![fixture.log.proof_page(
                    &committed.runs[0],
                    &requested_query,
                    window,
                    100,
                )],
            }
        }),
        forged_case("21 a record that looks like a statement", &|fixture| {
            let seq = fixture.log.put("k20", fixture.committed.commitment.to_document().unwrap());
            fixture.log.seal();
            absence_proof(fixture, &[fixture.committed.seq - 1, seq])
        }),
        forged_case("22 the statement of another collection", &|fixture| {
            let mut proof = OrdersFixture::new(2).honest_proof(KEY_MAP, &key_query("k20"));
            proof.head.checkpoint = fixture.log.signed_checkpoint(fixture.log.size());
            proof
        }),
        forged_case("22 a statement after the checkpoint", &|fixture| {
            let mut proof = fixture.honest_proof(KEY_MAP, &key_query("k20"));
            proof.head.checkpoint = fixture.log.signed_checkpoint(fixture.committed.seq);
            proof
        }),
        forged_case("23 an end after the statement", &|fixture| {
            let seq = recommit_with_end(fixture, fixture.log.size() + 2);
            absence_proof(fixture, &[seq, seq + 1])
        }),
        forged_case("23 an end that follows no header", &|fixture| {
            let seq = recommit_with_end(fixture, fixture.k03_update_seq + 1);
            let mut proof = absence_proof(fixture, &[fixture.k03_update_seq, seq]);
            proof.head.leaves[0].opening = None;
            proof
        }),
        forged_case("25 a record in the place of a header", &|fixture| {
            let ((record, _), seq) = (append_k20(fixture), fixture.committed.seq);
            let mut proof = absence_proof(fixture, &[seq - 1, seq, seq + 1, record, record + 1]);
            proof.head.leaves[3].opening = None;
            proof
        }),
        forged_case("25 a header after a record that is left out", &|fixture| {
            let ((record, _), seq) = (append_k20(fixture), fixture.committed.seq);
            absence_proof(fixture, &[seq - 1, seq, seq + 1, record + 1])
        }),
    ];
    let mut fixture = OrdersFixture::new(1);
    let (_, held_size) = append_k20(&mut fixture);
    let end = fixture.committed.commitment.end;
    let seq = recommit_with_end(&mut fixture, end);
    let stale_proof = fixture.with_consistency_proof(
        held_size,
        absence_proof(&fixture, &[fixture.committed.seq - 1, seq]),
    );
    cases.push(ProofCase {
        since_checkpoint: Some(fixture.log.signed_checkpoint(held_size)),
        ..fixture.to_case("24 a new statement with an old end", &stale_proof)
    });
    let mut fork = OrdersFixture::new(1);
    fork.log.add_leaf(LeafKind::Settings, &doc! {});
    fork.log.seal();
    let forked =
        fork.with_consistency_proof(held_size, fork.honest_proof(KEY_MAP, &key_query("k20")));
    cases.push(ProofCase {
        since_checkpoint: Some(fixture.log.signed_checkpoint(held_size)),
        ..fork.to_case("27 a forked checkpoint", &forked)
    });
    fork.committed = fork.log.commit_maps(&map_definitions(), &[]);
    cases.push(ProofCase {
        since_checkpoint: Some(fixture.log.signed_checkpoint(held_size)),
        ..fork.to_case(
            "27 a forked checkpoint with a new statement",
            &fork.with_consistency_proof(held_size, fork.honest_proof(KEY_MAP, &key_query("k20"))),
        )
    });
    cases.push(ProofCase {
        witnesses_min: 1,
        ..fork.to_case("27 too few witnesses", &fork.honest_proof(KEY_MAP, &key_query("k20")))
    });
    cases
}

/// True windows of maps in which a query would also find values of another kind.
fn value_kind_forgeries() -> Vec<ProofCase> {
    let text = "2026-01-02T12:00:00Z";
    let time = Timestamp::from_micros(1_767_355_200_000_000);
    let cases = [
        (
            "a range of numbers next to decimal text",
            doc! { "v": { "$gt": 1 } },
            doc! { "v": "2.5" },
        ),
        (
            "a decimal next to decimal text",
            doc! { "v": { "$decimal": "2.5" } },
            doc! { "v": "2.5" },
        ),
        ("a timestamp next to a time as text", doc! { "v": time }, doc! { "v": text }),
        ("a timestamp next to a time as a number", doc! { "v": time }, doc! { "v": 1_767_355_200 }),
        ("a range of times next to other text", doc! { "v": { "$gt": text } }, doc! { "v": "x" }),
        (
            "a range of times next to a time as a number",
            doc! { "v": { "$lte": text } },
            doc! { "v": 1_767_355_200 },
        ),
    ];
    let forged_case = |(name, filter, document): (&str, Document, Document)| {
        let mut fixture = OrdersFixture::new(1);
        let map = MapDefinition::new(&["v"], None).unwrap();
        fixture.log.put("v", document);
        let committed = fixture.log.commit_maps(std::slice::from_ref(&map), &[]);
        let requested_query = proven_query(filter, ResultForm::Records);
        let window = requested_query.window(&map, &[ValueKinds::default()]).unwrap();
        let pages = vec![fixture.log.proof_page(&committed.runs[0], &requested_query, window, 100)];
        fixture.to_case(
            &format!("19 {name}"),
            &Answer { head: fixture.log.proof_head(&committed, 0, &requested_query), pages },
        )
    };
    cases.map(forged_case).into()
}

#[test]
fn a_neighbour_shows_one_byte_more_than_it_shares_with_the_bound() {
    let mut log = ForgedLog::new(1);
    for key in ["abe@x.org", "adam@x.org"] {
        log.put(key, doc! {});
    }
    let committed = log.commit_maps(&[MapDefinition::default()], &[]);
    let proof = log.honest_proof(&committed, KEY_MAP, &key_query("ada"), 100);
    let shown = proof.pages[0].runs[0].entries.iter().map(|entry| match &entry.content {
        EntryContent::Cut { bytes, .. } => &bytes[1..],
        EntryContent::Whole { .. } => panic!("a whole neighbour"),
    });
    assert_eq!(shown.collect::<Vec<_>>(), [&b"ab"[..], b"adam"]);
}

#[test]
fn a_receipt_refutes_an_answer_that_leaves_its_record_out() {
    use blockdb::proof::{
        CheckOptions, Receipt, TlogProof, VerifierKeys, check_receipt, inclusion_path,
    };
    let mut fixture = OrdersFixture::new(1);
    let verifier = VerifierKeys::parse(&fixture.log.signers.verifier_key_file()).unwrap();
    let omitted_seq = fixture.first_seqs[1];
    let runs_without_record = |fixture: &mut OrdersFixture, map: usize| {
        let runs = fixture.log.build_runs(&map_definitions()[map], &[]);
        vec![
            fixture
                .log
                .forge_run(&runs[0], |entries| entries.retain(|entry| entry.1.seq != omitted_seq)),
        ]
    };
    let runs = vec![
        runs_without_record(&mut fixture, KEY_MAP),
        runs_without_record(&mut fixture, CUSTOMER_MAP),
    ];
    let false_commitment = fixture.log.commit_runs(runs, |_| {});
    let log = &fixture.log;
    let leaf = log.leaves_with_proof(&[omitted_seq]).0.remove(0);
    let path = inclusion_path(&log.ledger.tiles(), omitted_seq, log.size());
    let receipt = Receipt::new(
        leaf.leaf,
        &TlogProof::new(omitted_seq, path.unwrap(), log.signed_checkpoint(log.size())).unwrap(),
    );
    let verdict = check_receipt(
        &Receipt { opening: leaf.opening, ..receipt },
        &verifier,
        CheckOptions::default(),
    )
    .unwrap();
    let error_code = |committed: &CommittedMaps, map, requested_query: ProvenQuery| {
        let options = blockdb::AnswerOptions { expect: Some(&verdict), ..Default::default() };
        blockdb::check_answer(
            &log.honest_proof(committed, map, &requested_query, 100).encode(),
            &verifier,
            options,
        )
        .err()
        .map(|it| it.code())
    };
    assert_eq!(error_code(&fixture.committed, KEY_MAP, key_query("k01")), None);
    assert_eq!(error_code(&false_commitment, KEY_MAP, key_query("k02")), None);
    assert_eq!(
        error_code(&false_commitment, KEY_MAP, key_query("k01")),
        Some(blockdb::Code::IntegrityViolation)
    );
    // It can be one of the two erased records.
    assert_eq!(
        error_code(&false_commitment, CUSTOMER_MAP, customer_query(1, ResultForm::Records)),
        Some(blockdb::Code::Unverified)
    );
}
