//! True answers of each form, and the lies that a verifier must refuse. The name of a lie begins with its number.

use std::ops::Range;

use blockdb::proof::answer::hashes::{chain, chain_end, hash};
use blockdb::proof::answer::{
    Answer, Bound, Content, Definition, Form, Page, ProvenQuery, RunningTotals, ShownEntry,
    ShownRun, ValueKinds, after, key_bound,
};
use blockdb::proof::{Checkpoint, ConsistencyProof, LeafKind, consistency_path};
use blockdb::{Document, Timestamp, doc};
use blockdb_tests::vectors::ORIGIN;

use super::Case;
use super::forge::{Forge, Stated};

const KEYS: usize = 0;
const CUSTOMERS: usize = 1;
const CITIES: usize = 2;
const TIMES: usize = 3;

/// A log with four maps of three runs. Key `k07` has the revisions at `seven`, `k03` has moved to customer 4, and `k11` and `k12` are erased.
struct Shop {
    forge: Forge,
    /// The first revision of each key.
    firsts: Vec<u64>,
    seven: Vec<u64>,
    moved: u64,
    erasures: [u64; 2],
    stated: Stated,
}

fn definitions() -> Vec<Definition> {
    let of = |fields: &[&str], sum| Definition::new(fields, sum).unwrap();
    vec![
        of(&[], None),
        of(&["customer", "n"], Some("amount")),
        of(&["to.city", "$actor"], None),
        of(&["$time(at)"], Some("n")),
    ]
}

fn order(n: i64, customer: i64) -> Document {
    let amount = format!("{n}.25");
    let at = format!("2026-01-{:02}T12:00:00+01:00", n + 1);
    match n % 2 {
        0 => {
            doc! { "n": n, "customer": customer, "amount": amount, "at": at, "to": { "city": "Oslo" } }
        }
        _ => {
            doc! { "n": n, "customer": customer, "amount": amount, "at": at, "to.city": "Osnabrück" }
        }
    }
}

fn question(filter: Document, form: Form) -> ProvenQuery {
    ProvenQuery { filter, form, as_of_seq: None }
}

fn key(key: &str) -> ProvenQuery {
    question(doc! { "$key": key }, Form::Records)
}

fn as_of(question: ProvenQuery, seq: u64) -> ProvenQuery {
    ProvenQuery { as_of_seq: Some(seq), ..question }
}

fn customer(customer: i64, form: Form) -> ProvenQuery {
    question(doc! { "customer": customer }, form)
}

fn keys_between(low: &str, high: &str) -> ProvenQuery {
    question(doc! { "$key": { "$gte": low, "$lte": high } }, Form::Records)
}

impl Shop {
    fn new(collection: u8) -> Shop {
        let mut forge = Forge::new(collection);
        let mut firsts = Vec::new();
        let mut seven = Vec::new();
        let mut ends = Vec::new();
        for n in 0..20 {
            firsts.push(forge.put(&format!("k{n:02}"), order(n, n % 5)));
            if n >= 7 && n % 3 == 1 {
                seven.push(if n == 7 { firsts[7] } else { forge.put("k07", order(7, 2)) });
            }
            ends.extend((n == 8 || n == 16).then(|| forge.seal()));
        }
        let moved = forge.put("k03", order(3, 4));
        let erasures = [forge.erase(&[firsts[11]]), forge.erase(&[firsts[12]])];
        let stated = forge.state(&definitions(), &ends);
        Shop { forge, firsts, seven, moved, erasures, stated }
    }

    fn answer(&self, map: usize, question: &ProvenQuery) -> Answer {
        self.forge.answer(&self.stated, map, question, 100)
    }

    fn case(&self, name: &str, answer: &Answer) -> Case {
        let keys = self.forge.signers.file();
        let question = answer.head.question.clone();
        Case {
            name: name.to_owned(),
            answer: answer.encode(),
            keys,
            question,
            sum: None,
            since: None,
            witnesses_min: 0,
        }
    }

    /// The true answer, after `edit` has changed it.
    fn edited(
        &self,
        name: &str,
        map: usize,
        question: &ProvenQuery,
        edit: impl FnOnce(&mut Answer),
    ) -> Case {
        let mut answer = self.answer(map, question);
        edit(&mut answer);
        self.case(name, &answer)
    }

    /// The answer to `asked` that has the true page of `shown`, with the bounds of `asked`.
    fn relabelled(&self, name: &str, map: usize, asked: &ProvenQuery, shown: &ProvenQuery) -> Case {
        let page = self.answer(map, shown).pages.remove(0);
        self.edited(name, map, asked, |it| {
            it.pages =
                vec![Page { from: it.pages[0].from.clone(), to: it.pages[0].to.clone(), ..page }]
        })
    }

    /// The true page of any window of the keys, with the records of the form `history`.
    fn window(&self, window: Range<Bound>) -> Page {
        self.forge.page(&self.stated.runs[KEYS], &question(doc! {}, Form::History), window, 100)
    }

    fn with_leaves(&self, answer: &mut Answer, seqs: &[u64]) {
        (answer.pages[0].leaves, answer.pages[0].path) = self.forge.show(seqs);
    }

    fn since(&self, held_size: u64, mut answer: Answer) -> Answer {
        let path =
            consistency_path(&self.forge.ledger.tiles(), held_size, self.forge.size()).unwrap();
        answer.head.since = Some(ConsistencyProof { held_size, path });
        answer
    }
}

/// An answer, the positions of its records, and its count and sum.
type Truth = (Case, Vec<u64>, Option<(u64, String)>);

pub fn truths() -> Vec<Truth> {
    let shop = Shop::new(1);
    let Shop { firsts, seven, moved, forge, stated, .. } = &shop;
    let of = |ns: &[usize]| ns.iter().map(|n| firsts[*n]).collect::<Vec<_>>();
    let newest = seven[4];
    let records = |filter| question(filter, Form::Records);
    let noon = Timestamp::parse("2026-01-02T11:00:00Z").unwrap();
    let lists = [
        ("the newest revision", KEYS, key("k07"), vec![newest]),
        ("an absent key", KEYS, key("k075"), vec![]),
        ("a key before all", KEYS, key("\0"), vec![]),
        ("an erased key", KEYS, key("k11"), vec![]),
        ("an earlier revision", KEYS, as_of(key("k07"), seven[2] + 1), vec![seven[2]]),
        ("a key before it was written", KEYS, as_of(key("k19"), 5), vec![]),
        (
            "a history",
            KEYS,
            question(doc! { "$key": { "$eq": "k07" } }, Form::History),
            seven.clone(),
        ),
        ("keys between two", KEYS, keys_between("k06", "k08"), vec![firsts[6], newest, firsts[8]]),
        (
            "earlier keys between two",
            KEYS,
            as_of(keys_between("k06", "k09"), seven[3]),
            [of(&[6]), vec![seven[3]], of(&[8, 9])].concat(),
        ),
        (
            "a prefix with erased keys",
            KEYS,
            records(doc! { "$key": { "$prefix": "k1" } }),
            of(&[10, 13, 14, 15, 16, 17, 18, 19]),
        ),
        ("a value with an ending", CUSTOMERS, customer(3, Form::Records), of(&[8, 13, 18])),
        (
            "a value before its ending",
            CUSTOMERS,
            as_of(customer(3, Form::Records), moved - 1),
            of(&[3, 8, 13, 18]),
        ),
        (
            "a value and a range",
            CUSTOMERS,
            records(doc! { "customer": 4.0, "n": { "$gt": 2.5, "$lt": 14 } }),
            vec![*moved, firsts[4], firsts[9]],
        ),
        (
            "a decimal",
            CUSTOMERS,
            records(doc! { "customer": { "$decimal": "1.00" }, "n": { "$lte": 6 } }),
            of(&[1, 6]),
        ),
        ("null", CUSTOMERS, records(doc! { "customer": null }), vec![]),
        (
            "a name with a dot",
            CITIES,
            as_of(records(doc! { "to.city": "Osnabrück", "$actor": "ada" }), firsts[5]),
            of(&[1, 3, 5]),
        ),
        (
            "a time as text",
            TIMES,
            records(doc! { "$time(at)": { "$lt": "2026-01-02T12:00:00Z" } }),
            of(&[0, 1]),
        ),
        ("a timestamp", TIMES, records(doc! { "$time(at)": noon }), of(&[1])),
    ];
    let mut truths = Vec::new();
    for (name, map, question, seqs) in lists {
        let whole = shop.answer(map, &question);
        let short = forge.answer(stated, map, &question, 2);
        truths.extend(
            (short != whole)
                .then(|| (shop.case(&format!("{name}, in pages"), &short), seqs.clone(), None)),
        );
        truths.push((shop.case(name, &whole), seqs, None));
    }
    for (name, map, filter, count, sum) in [
        ("totals of a value", CUSTOMERS, doc! { "customer": 2 }, 3, "26.75"),
        ("totals of a range", CUSTOMERS, doc! { "customer": { "$gte": 3 } }, 8, "90"),
        ("totals of nothing", CUSTOMERS, doc! { "customer": 9 }, 0, "0"),
        ("totals without a sum", CITIES, doc! {}, 18, ""),
    ] {
        let case = shop.case(name, &shop.answer(map, &question(filter, Form::Totals)));
        truths.push((
            Case { sum: (map == CUSTOMERS).then_some("amount"), ..case },
            vec![],
            Some((count, sum.to_owned())),
        ));
    }
    let held = stated.statement.maps[KEYS].ends[0];
    let case = shop.case("a later checkpoint", &shop.since(held, shop.answer(KEYS, &key("k00"))));
    truths.push((Case { since: Some(forge.note(held)), ..case }, of(&[0]), None));
    truths
}

pub fn lies() -> Vec<Case> {
    let shop = Shop::new(1);
    [
        entries(&shop),
        neighbours(&shop),
        records(&shop),
        pages(&shop),
        questions(&shop),
        unused(&shop),
        statements(),
        kinds(),
    ]
    .concat()
}

/// Removes the entries between the bounds that `is_hidden` accepts by their `seq` and `by`.
fn hide(page: &mut Page, is_hidden: impl Fn(u64, u64) -> bool) {
    for run in &mut page.runs {
        let before = run.entries.len();
        run.entries.retain(
            |entry| !matches!(entry.content, Content::Whole { seq, by, .. } if is_hidden(seq, by)),
        );
        run.inside -= (before - run.entries.len()) as u64;
    }
}

fn entries(shop: &Shop) -> Vec<Case> {
    let firsts = &shop.firsts;
    let seven = &shop.seven;
    let three = keys_between("k00", "k02");
    let mut lies = vec![
        shop.relabelled(
            "1 the first entry becomes a neighbour",
            KEYS,
            &three,
            &keys_between("k01", "k02"),
        ),
        shop.relabelled(
            "1 the last entry becomes a neighbour",
            KEYS,
            &three,
            &keys_between("k00", "k01"),
        ),
        shop.relabelled("1 an entry below the window", KEYS, &keys_between("k01", "k02"), &three),
        shop.relabelled("1 an entry above the window", KEYS, &keys_between("k00", "k01"), &three),
        shop.edited("1 a middle entry is missing", KEYS, &three, |it| {
            hide(&mut it.pages[0], |seq, _| seq == firsts[1]);
            shop.with_leaves(it, &[firsts[0], firsts[2]]);
        }),
        shop.edited("2 an older revision, with its true bounds", KEYS, &key("k07"), |it| {
            it.pages = shop.answer(KEYS, &as_of(key("k07"), seven[3])).pages;
        }),
        shop.edited(
            "2 an older revision, with the newest as a neighbour",
            KEYS,
            &key("k07"),
            |it| {
                let older = shop.answer(KEYS, &as_of(key("k07"), seven[3])).pages.remove(0);
                it.pages[0] = Page { to: it.pages[0].to.clone(), ..older };
            },
        ),
        shop.edited("2 a window after all revisions", KEYS, &key("k07"), |it| {
            it.pages[0] = shop
                .window(Bound { seq: seven[4] + 1, ..key_bound("k07") }..it.pages[0].to.clone());
        }),
        shop.relabelled("3 the absence of a key of the tail", KEYS, &key("k19"), &key("k185")),
        shop.relabelled(
            "3 the absence of a key of the oldest run",
            KEYS,
            &key("k01"),
            &key("k005"),
        ),
        shop.edited("4 a missing run", KEYS, &key("k185"), |it| drop(it.pages[0].runs.pop())),
        shop.edited("4 a repeated run", KEYS, &key("k185"), |it| {
            it.pages[0].runs[2] = it.pages[0].runs[1].clone()
        }),
        shop.edited("4 exchanged runs", KEYS, &key("k185"), |it| it.pages[0].runs.swap(0, 1)),
        shop.edited("10 a hidden ending", CUSTOMERS, &customer(3, Form::Records), |it| {
            hide(&mut it.pages[0], |_, by| by > 0);
            shop.with_leaves(it, &[3, 8, 13, 18].map(|n| firsts[n]));
        }),
        shop.edited("10 an invented ending", CUSTOMERS, &customer(0, Form::Records), |it| {
            let run = &mut it.pages[0].runs[0];
            let mut ending = run.entries[1].clone();
            if let Content::Whole { by, .. } = &mut ending.content {
                *by = firsts[1];
            }
            run.entries.insert(2, ending);
            run.inside += 1;
            shop.with_leaves(it, &[5, 10, 15].map(|n| firsts[n]));
        }),
        shop.edited(
            "14 a history without a middle revision",
            KEYS,
            &question(doc! { "$key": "k07" }, Form::History),
            |it| {
                hide(&mut it.pages[0], |seq, _| seq == seven[2]);
                shop.with_leaves(it, &[0, 1, 3, 4].map(|at| seven[at]));
            },
        ),
    ];
    type Edit = fn(&mut ShownRun);
    let numbers: [(&str, Edit); 7] = [
        ("a larger n", |run| run.count += 1),
        ("a smaller n", |run| run.count -= 1),
        ("a larger i", |run| run.below += 1),
        ("a larger m", |run| run.inside += 1),
        ("the largest n", |run| run.count = u64::MAX),
        ("an i that overflows", |run| run.below = u64::MAX),
        ("an m that overflows", |run| run.inside = u64::MAX - run.below),
    ];
    for (what, edit) in numbers {
        lies.push(
            shop.edited(&format!("9 {what}"), KEYS, &three, |it| edit(&mut it.pages[0].runs[0])),
        );
        let totals = customer(2, Form::Totals);
        lies.push(shop.edited(&format!("9 {what} in totals"), CUSTOMERS, &totals, |it| {
            edit(&mut it.pages[0].runs[1])
        }));
    }
    lies
}

/// Cuts an entry after `length` bytes. Its hash stays the same.
fn cut(entry: &mut ShownEntry, length: usize) {
    let (bytes, rest) = match &entry.content {
        Content::Whole { value, seq, by, blind } => (value, hash(&chain_end(blind, *seq, *by))),
        Content::Cut { bytes, rest } => (bytes, *rest),
    };
    entry.content =
        Content::Cut { bytes: bytes[..length].to_vec(), rest: chain(&bytes[length..], rest) };
}

fn neighbours(shop: &Shop) -> Vec<Case> {
    let one = key_bound("k01");
    let seven = &shop.seven;
    let beyond = shop.window(after(&one.bytes)..key_bound("k015"));
    let beyond = Page { from: one.clone(), to: after(&one.bytes), ..beyond };
    vec![
        shop.edited("5 neighbours that are not adjacent", KEYS, &key("k01"), |it| {
            hide(&mut it.pages[0], |seq, _| seq == shop.firsts[1]);
            it.pages[0].from = one.clone();
            shop.with_leaves(it, &[]);
        }),
        shop.edited("6 the match as the lower neighbour", KEYS, &key("k01"), |it| {
            it.pages = vec![beyond.clone()]
        }),
        shop.edited(
            "7 a neighbour that is cut to the beginning of the bound",
            KEYS,
            &key("k01"),
            |it| {
                it.pages = vec![beyond.clone()];
                cut(&mut it.pages[0].runs[0].entries[0], 3);
            },
        ),
        shop.edited(
            "8 a cut neighbour that equals a bound with a position",
            KEYS,
            &as_of(key("k07"), seven[4]),
            |it| {
                let mut older = shop.answer(KEYS, &as_of(key("k07"), seven[3])).pages.remove(0);
                cut(older.runs[2].entries.last_mut().unwrap(), key_bound("k07").bytes.len());
                it.pages[0] = Page { to: it.pages[0].to.clone(), ..older };
            },
        ),
    ]
}

fn records(shop: &Shop) -> Vec<Case> {
    let firsts = &shop.firsts;
    vec![
        shop.edited("11 an entry without its record", KEYS, &key("k01"), |it| {
            shop.with_leaves(it, &[])
        }),
        shop.edited("11 an entry with another record", KEYS, &key("k01"), |it| {
            shop.with_leaves(it, &[firsts[2]])
        }),
        shop.edited("12 a document that is not in the log", KEYS, &key("k01"), |it| {
            it.pages[0].leaves[0].opening.as_mut().unwrap().body = order(1, 3).as_bytes().to_vec();
        }),
        shop.edited("12 a record of another log", KEYS, &key("k01"), |it| {
            it.pages[0].leaves = Shop::new(2).forge.show(&[firsts[1]]).0;
        }),
        shop.edited("13 a withheld body", KEYS, &key("k01"), |it| {
            it.pages[0].leaves[0].opening = None
        }),
        shop.edited("13 an erased body without its erasure", KEYS, &key("k11"), |it| {
            shop.with_leaves(it, &[firsts[11]])
        }),
        shop.edited("13 the erasure of another record", KEYS, &key("k11"), |it| {
            shop.with_leaves(it, &[firsts[11], shop.erasures[1]])
        }),
    ]
}

fn pages(shop: &Shop) -> Vec<Case> {
    let long = shop.forge.answer(&shop.stated, KEYS, &keys_between("k13", "k18"), 2);
    let edited = |name: &str, edit: &dyn Fn(&mut Vec<Page>)| {
        let mut answer = long.clone();
        edit(&mut answer.pages);
        shop.case(name, &answer)
    };
    let low = key_bound("k07");
    let middle = Bound { seq: shop.seven[1], ..key_bound("k07") };
    let earlier = as_of(keys_between("k", "k9"), shop.firsts[2]);
    vec![
        edited("15 the first page is missing", &|pages| drop(pages.remove(0))),
        edited("15 a middle page is missing", &|pages| drop(pages.remove(1))),
        edited("15 the last page is missing", &|pages| drop(pages.pop())),
        edited("16 a repeated page", &|pages| pages.insert(1, pages[1].clone())),
        edited("16 overlapping pages", &|pages| {
            pages[1] = shop.window(key_bound("k14")..pages[1].to.clone())
        }),
        edited("16 a page of other runs", &|pages| {
            let runs = Shop::new(1).forge.runs(&Definition::default(), &[5, 9]);
            pages[1] = shop.forge.page(
                &runs,
                &long.head.question,
                pages[1].from.clone()..pages[1].to.clone(),
                2,
            );
        }),
        shop.edited("17 a page that ends within a key", KEYS, &keys_between("k07", "k07"), |it| {
            let newest = shop.answer(KEYS, &key("k07")).pages.remove(0);
            let rest = Page {
                leaves: newest.leaves,
                path: newest.path,
                ..shop.window(middle.clone()..after(&low.bytes))
            };
            it.pages = vec![shop.window(low.clone()..middle.clone()), rest];
        }),
        shop.edited(
            "17 a page that ends within the beginning of many keys",
            KEYS,
            &earlier,
            |it| {
                let (from, to) = (it.pages[0].from.clone(), it.pages[0].to.clone());
                let part = Bound { bytes: b"\x20k0".to_vec(), seq: shop.firsts[2] + 1 };
                let rest =
                    shop.forge.page(&shop.stated.runs[KEYS], &earlier, after(&part.bytes)..to, 100);
                it.pages = vec![shop.window(from..part), rest];
            },
        ),
    ]
}

fn questions(shop: &Shop) -> Vec<Case> {
    let wide = keys_between("k00", "k02");
    let narrow = keys_between("k00", "k01");
    let other = |name: &str, map, asked: ProvenQuery, shown: &ProvenQuery| Case {
        question: asked,
        ..shop.case(name, &shop.answer(map, shown))
    };
    let totals = customer(2, Form::Totals);
    let ranged = question(doc! { "customer": 2, "n": { "$lt": 10 } }, Form::Totals);
    vec![
        other("18 a narrower filter", KEYS, wide.clone(), &narrow),
        other("18 totals instead of records", CUSTOMERS, customer(2, Form::Records), &totals),
        other("18 an earlier as_of_seq", KEYS, key("k07"), &as_of(key("k07"), shop.seven[0])),
        shop.edited("18 the pages of a narrower filter", KEYS, &wide, |it| {
            it.pages = shop.answer(KEYS, &keys_between("k01", "k02")).pages;
        }),
        shop.edited("24 an as_of_seq after the statement", KEYS, &key("k00"), |it| {
            it.head.question.as_of_seq = Some(1000)
        }),
        shop.edited("22 the checkpoint of another origin", KEYS, &wide, |it| {
            let Checkpoint { size, root, .. } = shop.forge.checkpoint(shop.forge.size());
            let other = Checkpoint::new(&format!("{ORIGIN}s"), size, root).unwrap();
            it.head.checkpoint = other.sign(&[&shop.forge.signers.log]).unwrap().to_string();
        }),
        shop.edited("19 a map with other fields", CUSTOMERS, &totals, |it| {
            it.head.map = CITIES as u64
        }),
        Case {
            sum: Some("amount"),
            ..shop.case(
                "19 a map with another sum",
                &shop.answer(TIMES, &question(doc! {}, Form::Totals)),
            )
        },
        shop.edited("20 changed totals", CUSTOMERS, &totals, |it| {
            if let RunningTotals::Open(_, before) = &mut it.pages[0].runs[0].entries[0].running {
                before.count = before.count.wrapping_add(1);
            }
        }),
        shop.relabelled("20 totals of other positions", CUSTOMERS, &totals, &ranged),
        shop.edited("20 hidden totals", CUSTOMERS, &totals, |it| {
            let first = &mut it.pages[0].runs[0].entries[0];
            if let RunningTotals::Open(mask, before) = first.running {
                first.running = RunningTotals::Hidden(hash(
                    &blockdb::proof::answer::hashes::totals(&mask, &before),
                ));
            }
        }),
    ]
}

fn unused(shop: &Shop) -> Vec<Case> {
    let one = key("k01");
    let whole = shop.case("26 bytes after the last page", &shop.answer(KEYS, &key("k01")));
    vec![
        shop.edited("26 a hash of a run", KEYS, &one, |it| it.pages[0].runs[0].path.push([0; 32])),
        shop.edited("26 a hash of the head", KEYS, &one, |it| it.head.path.push([0; 32])),
        shop.edited("26 a hash without leaves", KEYS, &key("k015"), |it| {
            it.pages[0].path.push([0; 32])
        }),
        shop.edited("26 an entry", KEYS, &one, |it| {
            let entries = &mut it.pages[0].runs[0].entries;
            entries.push(entries[2].clone());
        }),
        shop.edited("26 a record", KEYS, &one, |it| shop.with_leaves(it, &shop.firsts[1..3])),
        shop.edited("26 an erasure", KEYS, &one, |it| {
            shop.with_leaves(it, &[shop.firsts[1], shop.erasures[0]])
        }),
        Case { answer: [&whole.answer[..], &[0xf6]].concat(), ..whole },
    ]
}

/// The lies that need other leaves in the log.
fn statements() -> Vec<Case> {
    let lie = |name: &str, tell: &dyn Fn(&mut Shop) -> Answer| {
        let mut shop = Shop::new(1);
        let answer = tell(&mut shop);
        shop.case(name, &answer)
    };
    // The absence of k20, which is written after the first statement.
    let absent = |shop: &Shop, seqs: &[u64]| {
        let mut answer = shop.answer(KEYS, &key("k20"));
        (answer.head.leaves, answer.head.path) = shop.forge.show(seqs);
        answer
    };
    let grow = |shop: &mut Shop| (shop.forge.put("k20", order(20, 0)), shop.forge.seal());
    let again = |shop: &mut Shop, end: u64| {
        let runs = vec![shop.stated.runs[KEYS].clone()];
        shop.forge.state_with(runs, |it| (it.end, it.maps[0].ends[2]) = (end, end)).seq
    };
    let mut lies = vec![
        lie("12 a record that does not match the filter", &|shop| {
            let mut runs = shop.forge.runs(&definitions()[CUSTOMERS], &[]);
            runs[0] = shop.forge.forged(&runs[0], |all| {
                (all[0].1.seq, all[0].1.chain_hash) = (shop.firsts[1], [0; 32])
            });
            let (stated, asked) =
                (shop.forge.state_with(vec![runs], |_| {}), customer(0, Form::Records));
            let window = asked.window(&definitions()[CUSTOMERS], &[]).unwrap();
            Answer {
                head: shop.forge.head(&stated, 0, &asked),
                pages: vec![shop.forge.page(&stated.runs[0], &asked, window, 100)],
            }
        }),
        lie("21 a record that looks like a statement", &|shop| {
            let seq = shop.forge.put("k20", shop.stated.statement.to_document().unwrap());
            shop.forge.seal();
            absent(shop, &[shop.stated.seq - 1, seq])
        }),
        lie("22 the statement of another collection", &|shop| {
            let mut answer = Shop::new(2).answer(KEYS, &key("k20"));
            answer.head.checkpoint = shop.forge.note(shop.forge.size());
            answer
        }),
        lie("22 a statement after the checkpoint", &|shop| {
            let mut answer = shop.answer(KEYS, &key("k20"));
            answer.head.checkpoint = shop.forge.note(shop.stated.seq);
            answer
        }),
        lie("23 an end after the statement", &|shop| {
            let seq = again(shop, shop.forge.size() + 2);
            absent(shop, &[seq, seq + 1])
        }),
        lie("23 an end that follows no header", &|shop| {
            let seq = again(shop, shop.moved + 1);
            let mut answer = absent(shop, &[shop.moved, seq]);
            answer.head.leaves[0].opening = None;
            answer
        }),
        lie("25 a record in the place of a header", &|shop| {
            let ((record, _), seq) = (grow(shop), shop.stated.seq);
            let mut answer = absent(shop, &[seq - 1, seq, seq + 1, record, record + 1]);
            answer.head.leaves[3].opening = None;
            answer
        }),
        lie("25 a header after a record that is left out", &|shop| {
            let ((record, _), seq) = (grow(shop), shop.stated.seq);
            absent(shop, &[seq - 1, seq, seq + 1, record + 1])
        }),
    ];
    let mut shop = Shop::new(1);
    let (_, held) = grow(&mut shop);
    let end = shop.stated.statement.end;
    let seq = again(&mut shop, end);
    let old = shop.since(held, absent(&shop, &[shop.stated.seq - 1, seq]));
    lies.push(Case {
        since: Some(shop.forge.note(held)),
        ..shop.case("24 a new statement with an old end", &old)
    });
    let mut fork = Shop::new(1);
    fork.forge.add(LeafKind::Settings, &doc! {});
    fork.forge.seal();
    let forked = fork.since(held, fork.answer(KEYS, &key("k20")));
    lies.push(Case {
        since: Some(shop.forge.note(held)),
        ..fork.case("27 a forked checkpoint", &forked)
    });
    fork.stated = fork.forge.state(&definitions(), &[]);
    lies.push(Case {
        since: Some(shop.forge.note(held)),
        ..fork.case(
            "27 a forked checkpoint with a new statement",
            &fork.since(held, fork.answer(KEYS, &key("k20"))),
        )
    });
    lies.push(Case {
        witnesses_min: 1,
        ..fork.case("27 too few witnesses", &fork.answer(KEYS, &key("k20")))
    });
    lies
}

/// True windows of maps in which a query would also find values of another kind.
fn kinds() -> Vec<Case> {
    let text = "2026-01-02T12:00:00Z";
    let time = Timestamp::from_micros(1_767_355_200_000_000);
    let lies = [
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
    let lie = |(name, filter, document): (&str, Document, Document)| {
        let mut shop = Shop::new(1);
        let map = Definition::new(&["v"], None).unwrap();
        shop.forge.put("v", document);
        let stated = shop.forge.state(std::slice::from_ref(&map), &[]);
        let asked = question(filter, Form::Records);
        let window = asked.window(&map, &[ValueKinds::default()]).unwrap();
        let pages = vec![shop.forge.page(&stated.runs[0], &asked, window, 100)];
        shop.case(
            &format!("19 {name}"),
            &Answer { head: shop.forge.head(&stated, 0, &asked), pages },
        )
    };
    lies.map(lie).into()
}

#[test]
fn a_neighbour_shows_one_byte_more_than_it_shares_with_the_bound() {
    let mut forge = Forge::new(1);
    for key in ["abe@x.org", "adam@x.org"] {
        forge.put(key, doc! {});
    }
    let stated = forge.state(&[Definition::default()], &[]);
    let answer = forge.answer(&stated, KEYS, &key("ada"), 100);
    let shown = answer.pages[0].runs[0].entries.iter().map(|entry| match &entry.content {
        Content::Cut { bytes, .. } => &bytes[1..],
        Content::Whole { .. } => panic!("a whole neighbour"),
    });
    assert_eq!(shown.collect::<Vec<_>>(), [&b"ab"[..], b"adam"]);
}

#[test]
fn a_receipt_refutes_an_answer_that_leaves_its_record_out() {
    use blockdb::proof::{
        CheckOptions, Receipt, TlogProof, VerifierKeys, check_receipt, inclusion_path,
    };
    let mut shop = Shop::new(1);
    let verifier = VerifierKeys::parse(&shop.forge.signers.file()).unwrap();
    let omitted = shop.firsts[1];
    let without = |shop: &mut Shop, map: usize| {
        let runs = shop.forge.runs(&definitions()[map], &[]);
        vec![shop.forge.forged(&runs[0], |all| all.retain(|entry| entry.1.seq != omitted))]
    };
    let runs = vec![without(&mut shop, KEYS), without(&mut shop, CUSTOMERS)];
    let false_one = shop.forge.state_with(runs, |_| {});
    let forge = &shop.forge;
    let leaf = forge.show(&[omitted]).0.remove(0);
    let path = inclusion_path(&forge.ledger.tiles(), omitted, forge.size());
    let receipt = Receipt::new(
        leaf.leaf,
        &TlogProof::new(omitted, path.unwrap(), forge.note(forge.size())).unwrap(),
    );
    let verdict = check_receipt(
        &Receipt { opening: leaf.opening, ..receipt },
        &verifier,
        CheckOptions::default(),
    )
    .unwrap();
    let code = |stated: &Stated, map, asked: ProvenQuery| {
        let options = blockdb::AnswerOptions { expect: Some(&verdict), ..Default::default() };
        blockdb::check_answer(&forge.answer(stated, map, &asked, 100).encode(), &verifier, options)
            .err()
            .map(|it| it.code())
    };
    assert_eq!(code(&shop.stated, KEYS, key("k01")), None);
    assert_eq!(code(&false_one, KEYS, key("k02")), None);
    assert_eq!(code(&false_one, KEYS, key("k01")), Some(blockdb::Code::IntegrityViolation));
    // It can be one of the two erased records.
    assert_eq!(
        code(&false_one, CUSTOMERS, customer(1, Form::Records)),
        Some(blockdb::Code::Unverified)
    );
}
