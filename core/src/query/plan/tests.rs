//! Tests of the planner: the selected access, the remaining conditions, and the explanation.

use super::super::{Filter, IndexFields, Sort};
use super::*;
use crate::document::{Document, Value};

/// A collection with `record_count` records. Index ranges have the number of entries that the test
/// defines.
struct FixedStatistics {
    record_count: u64,
    range_entries_by_index: Vec<(usize, u64)>,
}

impl PlannerStatistics for FixedStatistics {
    fn record_count(&self) -> u64 {
        self.record_count
    }

    fn estimate_range_entries(&self, index_id: usize, _: &[u8], _: &[u8]) -> u64 {
        self.range_entries_by_index
            .iter()
            .find(|(id, _)| *id == index_id)
            .map_or(self.record_count / 10, |(_, n)| *n)
    }

    fn notations(&self, _: usize, _: usize) -> Notations {
        Notations::default()
    }

    fn has_entries(&self, _: usize, _: &[u8], _: &[u8]) -> bool {
        false
    }

    fn estimate_key_range_entries(&self, _: Bound<&[u8]>, _: Bound<&[u8]>) -> u64 {
        self.record_count / 100
    }
}

/// An index with its fields and other properties.
#[derive(Default)]
struct IndexSpec {
    fields: Vec<&'static str>,
    unique: bool,
    sparse: bool,
    has_arrays: bool,
    /// The number of entries in any range of the index.
    range_entries: Option<u64>,
}

fn index_on(fields: &[&'static str]) -> IndexSpec {
    IndexSpec { fields: fields.to_vec(), ..IndexSpec::default() }
}

const RECORD_COUNT: u64 = 1_000_000;

fn plan_query(filter: &str, sort: &[&str], limit: Option<u64>, indexes: &[IndexSpec]) -> QueryPlan {
    let filter = Filter::parse(&Document::from_json(filter).unwrap().to_object()).unwrap();
    let sort: Vec<String> = sort.iter().map(|field| (*field).to_owned()).collect();
    let sort = Sort::parse(&sort).unwrap();
    let fields: Vec<IndexFields> =
        indexes.iter().map(|index| IndexFields::parse(&index.fields).unwrap()).collect();
    let names: Vec<String> = indexes.iter().map(|index| index.fields.join("_")).collect();
    let planner_indexes = indexes.iter().enumerate().map(|(id, index)| PlannerIndex {
        name: &names[id],
        id,
        fields: &fields[id],
        unique: index.unique,
        sparse: index.sparse,
        has_arrays: index.has_arrays,
        has_oversized_values: false,
        entry_count: RECORD_COUNT,
    });
    let ranges =
        indexes.iter().enumerate().filter_map(|(id, index)| Some((id, index.range_entries?)));
    let statistics =
        FixedStatistics { record_count: RECORD_COUNT, range_entries_by_index: ranges.collect() };
    plan(&filter, &sort, limit, &planner_indexes.collect::<Vec<_>>(), &statistics)
}

/// A short form of the access: its name, the index, and the direction.
fn access_summary(plan: &QueryPlan) -> String {
    let reverse = match &plan.access {
        QueryAccessPath::Ledger { reverse, .. } | QueryAccessPath::KeyRange { reverse, .. } => {
            *reverse
        }
        QueryAccessPath::Index { reverse, .. } => *reverse,
        _ => false,
    };
    let name = plan.index_name.clone().unwrap_or_else(|| plan.access.name().to_owned());
    format!("{name}{}", if reverse { " reverse" } else { "" })
}

fn residual(plan: &QueryPlan) -> String {
    Document::from_value(&plan.residual_filter.to_object()).unwrap().to_json()
}

#[test]
fn an_equality_on_an_index_leaves_nothing_to_check() {
    let plan = plan_query(r#"{"a":"x"}"#, &[], None, &[index_on(&["a"])]);
    assert_eq!(access_summary(&plan), "a");
    assert!(plan.residual_filter.matches_everything() && plan.is_covered && plan.is_sorted);
}

#[test]
fn an_equality_sorted_by_the_newest_reads_only_the_page() {
    for has_arrays in [false, true] {
        let index = IndexSpec { has_arrays, ..index_on(&["tags"]) };
        let plan = plan_query(r#"{"tags":"role::program"}"#, &["-$seq"], Some(50), &[index]);
        assert_eq!(
            (access_summary(&plan).as_str(), plan.is_sorted, plan.estimated_read_count),
            ("tags", true, 50)
        );
        assert!(plan.residual_filter.matches_everything());
        let QueryAccessPath::Index { needs_deduplication, .. } = plan.access else { panic!() };
        assert!(!needs_deduplication);
    }
    let plan = plan_query(r#"{"a":1}"#, &["$seq"], Some(50), &[index_on(&["a"])]);
    assert_eq!((access_summary(&plan).as_str(), plan.is_sorted), ("a reverse", true));
}

#[test]
fn equalities_then_a_range_make_the_ranges_of_a_composite_index() {
    let filter = r#"{"a":{"$in":[1,2]},"b":"x","c":{"$gt":5,"$lte":9},"d":true}"#;
    let plan = plan_query(filter, &[], None, &[index_on(&["a", "-b", "c", "d"])]);
    let QueryAccessPath::Index { ranges, .. } = &plan.access else { panic!("{plan:?}") };
    assert_eq!(ranges.len(), 2);
    assert_eq!(residual(&plan), r#"{"d":{"$eq":true}}"#);
    assert!(plan.is_covered, "the entry contains d");
    let plan = plan_query(
        filter,
        &[],
        None,
        &[IndexSpec { has_arrays: true, range_entries: Some(50), ..index_on(&["a", "c"]) }],
    );
    let expected_residual = r#"{"b":{"$eq":"x"},"c":{"$lte":9},"d":{"$eq":true}}"#;
    assert_eq!(residual(&plan), expected_residual, "one bound of a range under arrays");
    assert!(!plan.is_covered);
}

#[test]
fn the_index_with_fewer_entries_is_chosen() {
    let selective = |fields: &[&'static str], range_entries| IndexSpec {
        range_entries: Some(range_entries),
        ..index_on(fields)
    };
    let filter = r#"{"a":1,"b":2}"#;
    assert_eq!(
        access_summary(&plan_query(
            filter,
            &[],
            None,
            &[selective(&["a"], 500), selective(&["b"], 20)]
        )),
        "b"
    );
    assert_eq!(
        access_summary(&plan_query(
            filter,
            &[],
            None,
            &[selective(&["a"], 20), selective(&["b"], 500)]
        )),
        "a"
    );
    assert_eq!(
        access_summary(&plan_query(filter, &[], None, &[selective(&["a"], 900_000)])),
        "ledger"
    );
}

#[test]
fn with_a_limit_an_index_in_the_order_asked_for_is_preferred() {
    let unselective =
        |fields: &[&'static str]| IndexSpec { range_entries: Some(500_000), ..index_on(fields) };
    let indexes = [unselective(&["kind"]), index_on(&["-size"])];
    let plan = plan_query(r#"{"kind":"x"}"#, &["size"], Some(10), &indexes);
    assert_eq!((access_summary(&plan).as_str(), plan.is_sorted), ("-size reverse", true));
    assert_eq!(residual(&plan), r#"{"kind":{"$eq":"x"}}"#);
    let rare = [IndexSpec { range_entries: Some(5), ..index_on(&["kind"]) }, index_on(&["-size"])];
    let plan = plan_query(r#"{"kind":"x"}"#, &["size"], Some(10), &rare);
    assert_eq!((access_summary(&plan).as_str(), plan.is_sorted), ("kind", false));
    let both = [unselective(&["kind"]), index_on(&["-size"]), unselective(&["kind", "-size"])];
    let plan = plan_query(r#"{"kind":"x"}"#, &["size"], Some(10), &both);
    assert_eq!(
        (access_summary(&plan).as_str(), plan.estimated_read_count),
        ("kind_-size reverse", 10)
    );
}

#[test]
fn equal_values_in_the_other_direction_are_runs() {
    let plan = plan_query("{}", &["a"], Some(10), &[index_on(&["a"])]);
    assert_eq!((access_summary(&plan).as_str(), plan.is_sorted), ("a", false));
    assert_eq!(
        plan.partial_sort,
        Some(PartialSort { grouping: RunGrouping::Fields(1), newest_first: false })
    );
    let plan = plan_query("{}", &["a", "-$seq"], Some(10), &[index_on(&["a"])]);
    assert_eq!(
        (access_summary(&plan).as_str(), plan.is_sorted, plan.partial_sort),
        ("a", true, None)
    );
    let plan = plan_query("{}", &["-a"], Some(10), &[index_on(&["a"])]);
    assert_eq!((access_summary(&plan).as_str(), plan.is_sorted), ("a reverse", true));
    let plan =
        plan_query("{}", &["a"], Some(10), &[IndexSpec { unique: true, ..index_on(&["a"]) }]);
    assert!(plan.is_sorted, "unique values have no equals");
    let selective = IndexSpec { range_entries: Some(40), ..index_on(&["a"]) };
    let plan = plan_query(r#"{"a":{"$in":[1,2]}}"#, &["-$seq"], Some(10), &[selective]);
    assert_eq!(
        plan.partial_sort,
        Some(PartialSort { grouping: RunGrouping::SingleRun, newest_first: true })
    );
}

#[test]
fn fields_of_an_index_sort_together_in_one_direction_or_the_other() {
    for (fields, sort, expected) in [
        (&["a", "b"], &["a", "b"], Some("a_b")),
        (&["a", "b"], &["-a", "-b"], Some("a_b reverse")),
        (&["a", "-b"], &["-a", "b"], Some("a_-b reverse")),
        (&["a", "-b"], &["a", "b"], None),
        (&["a", "b"], &["b", "a"], None),
    ] {
        let plan = plan_query("{}", sort, Some(10), &[index_on(fields)]);
        assert_eq!(access_summary(&plan), expected.unwrap_or("ledger"), "{fields:?} for {sort:?}");
    }
    let plan = plan_query(r#"{"b":1}"#, &["-a"], Some(10), &[index_on(&["a", "b"])]);
    assert_eq!(
        (access_summary(&plan).as_str(), plan.is_sorted),
        ("a_b reverse", true),
        "b is one value"
    );
    let arrays = IndexSpec { has_arrays: true, ..index_on(&["a"]) };
    assert_eq!(access_summary(&plan_query("{}", &["a"], Some(10), &[arrays])), "ledger");
}

#[test]
fn a_sparse_index_is_used_only_if_the_filter_refuses_what_it_leaves_out() {
    let sparse = |fields: &[&'static str]| [IndexSpec { sparse: true, ..index_on(fields) }];
    for (filter, is_index_used) in [
        (r#"{"a":1}"#, true),
        (r#"{"a":{"$exists":true}}"#, true),
        (r#"{"a":{"$gt":1,"$ne":5}}"#, true),
        (r#"{"a":null}"#, false),
        (r#"{"a":{"$in":[1,null]}}"#, false),
        (r#"{"a":{"$exists":false}}"#, false),
    ] {
        let plan = plan_query(filter, &[], None, &sparse(&["a"]));
        assert_eq!(access_summary(&plan) == "a", is_index_used, "{filter}: {}", plan.reason);
    }
    assert_eq!(access_summary(&plan_query("{}", &["-a"], Some(5), &sparse(&["a"]))), "ledger");
    let plan = plan_query(r#"{"a":{"$ne":null}}"#, &["-a"], Some(5), &sparse(&["a"]));
    assert_eq!(access_summary(&plan), "a reverse");
    let plan = plan_query(r#"{"a":null,"b":5}"#, &[], None, &sparse(&["a", "b"]));
    assert_eq!(access_summary(&plan), "a_b", "b is there");
    let plan = plan_query(r#"{"a.x":5}"#, &["-a"], Some(5), &sparse(&["a"]));
    assert_eq!(
        access_summary(&plan),
        "ledger",
        "a record without a can have a field with the name a.x"
    );
}

#[test]
fn negations_never_select_an_index() {
    for filter in [r#"{"a":{"$ne":1}}"#, r#"{"a":{"$nin":[1,2]}}"#, r#"{"$not":{"a":1,"b":1}}"#] {
        let plan =
            plan_query(filter, &[], None, &[IndexSpec { has_arrays: true, ..index_on(&["a"]) }]);
        assert_eq!(access_summary(&plan), "ledger", "{filter}");
    }
}

#[test]
fn a_disjunction_is_a_union_of_ranges_only_if_every_branch_has_one() {
    let selective = || [IndexSpec { range_entries: Some(10), ..index_on(&["a", "b"]) }];
    let filter = r#"{"$or":[{"a":1,"b":{"$gt":2}},{"a":{"$prefix":"x"}}],"c":1}"#;
    let plan = plan_query(filter, &[], None, &selective());
    let QueryAccessPath::Index { ranges, .. } = &plan.access else { panic!("{plan:?}") };
    assert_eq!((ranges.len(), plan.conditions.len()), (2, 2));
    assert!(!plan.residual_filter.matches_everything(), "c is left");
    let plan = plan_query(r#"{"$or":[{"a":1,"b":2},{"a":2}]}"#, &[], None, &selective());
    assert!(access_summary(&plan) == "a_b" && plan.residual_filter.matches_everything());
    let plan = plan_query(r#"{"$or":[{"a":1},{"b":2}]}"#, &[], None, &selective());
    assert_ne!(plan.conditions.len(), 2);
    assert!(!plan.residual_filter.matches_everything());
}

#[test]
fn keys_sequence_numbers_and_times_have_their_own_access_paths() {
    let plan = plan_query(r#"{"$key":{"$in":["b","a",""],"$gt":"a"}}"#, &[], None, &[]);
    assert_eq!(plan.access, QueryAccessPath::Keys { keys: vec!["b".into()] });
    let plan = plan_query(r#"{"$key":{"$prefix":"e-","$lt":"e-5"}}"#, &["-$key"], None, &[]);
    let QueryAccessPath::KeyRange { lower, upper, reverse } = &plan.access else {
        panic!("{plan:?}")
    };
    assert_eq!(lower, &Bound::Included(b"e-".to_vec()));
    assert_eq!((upper, *reverse), (&Bound::Excluded(b"e-5".to_vec()), true));
    assert!(plan.residual_filter.matches_everything() && plan.is_covered && plan.is_sorted);
    let time = r#"{"$timestamp":"1970-01-01T00:00:01Z"}"#;
    let filter = format!(r#"{{"$seq":{{"$gte":10,"$lt":20.5}},"$time":{{"$gt":{time}}}}}"#);
    let plan = plan_query(&filter, &["-$seq"], None, &[]);
    let QueryAccessPath::Ledger { range, reverse } = &plan.access else { panic!("{plan:?}") };
    let expected = LedgerRange {
        after_seq: Some(9),
        until_seq: Some(20),
        after_us: Some(1_000_000),
        until_us: None,
    };
    assert_eq!((range, *reverse, plan.is_sorted), (&expected, true, true));
    assert_eq!(plan.estimated_read_count, 11);
    assert!(
        plan.is_covered && !plan.residual_filter.matches_everything(),
        "times are checked once more"
    );
    let plan = plan_query("{}", &["-$time"], Some(10), &[]);
    assert_eq!(
        plan.partial_sort,
        Some(PartialSort { grouping: RunGrouping::Time, newest_first: false })
    );
    assert!(plan_query("{}", &["-$time", "-$seq"], Some(10), &[]).is_sorted);
}

#[test]
fn contradictions_read_nothing() {
    for filter in [
        r#"{"a":{"$in":[]}}"#,
        r#"{"a":1,"$not":{}}"#,
        r#"{"$seq":{"$gt":5,"$lt":6}}"#,
        r#"{"$seq":5.5}"#,
        r#"{"$key":{"$gt":"b","$lt":"a"}}"#,
        r#"{"$key":{"$in":["a","b"],"$gt":"b"}}"#,
        r#"{"a":{"$gt":5,"$lt":3}}"#,
        r#"{"a":{"$gt":5,"$prefix":"x"}}"#,
    ] {
        let plan = plan_query(filter, &["-a"], None, &[index_on(&["a"])]);
        assert_eq!(plan.access, QueryAccessPath::NoPossibleMatch, "{filter}");
        assert_eq!((plan.estimated_read_count, plan.is_sorted), (0, true));
    }
    let arrays = [IndexSpec { has_arrays: true, ..index_on(&["a"]) }];
    let plan = plan_query(r#"{"a":{"$gt":5,"$lt":3}}"#, &[], None, &arrays);
    assert_ne!(plan.access, QueryAccessPath::NoPossibleMatch, "two elements may be meant");
}

#[test]
fn an_index_that_covers_the_filter_is_read_instead_of_all_documents() {
    let plan = plan_query(r#"{"b":{"$ne":3}}"#, &[], None, &[index_on(&["a", "b"])]);
    assert_eq!(access_summary(&plan), "ledger", "most records match, and must be read to be shown");
    let plan =
        plan_query(r#"{"b":{"$lt":3},"c":{"$eq":3}}"#, &[], None, &[index_on(&["a", "b", "c"])]);
    assert_eq!((access_summary(&plan).as_str(), plan.is_covered), ("a_b_c", true));
}

#[test]
fn a_count_reads_entries_where_showing_the_records_would_read_the_ledger() {
    let filter = Filter::parse(&crate::doc! { "a": { "$gt": 5 } }.to_object()).unwrap();
    let fields = IndexFields::parse(&["a"]).unwrap();
    let index = PlannerIndex {
        name: "a",
        id: 0,
        fields: &fields,
        unique: false,
        sparse: true,
        has_arrays: false,
        has_oversized_values: false,
        entry_count: RECORD_COUNT,
    };
    let statistics = FixedStatistics {
        record_count: RECORD_COUNT,
        range_entries_by_index: vec![(0, RECORD_COUNT / 2)],
    };
    let fetch_plan = plan(&filter, &Sort::default(), None, &[index], &statistics);
    assert_eq!(access_summary(&fetch_plan), "ledger");
    let count_plan = plan_count(&filter, &[index], &statistics);
    assert_eq!((access_summary(&count_plan).as_str(), count_plan.is_covered), ("a", true));
}

#[test]
fn planning_a_hostile_filter_is_bounded() {
    let list: Vec<i64> = (0..9000).collect();
    let branch = |i: i64| Value::Object(crate::doc! { "b": i, "c": i }.to_object());
    let branches: Vec<Value> = (0..330).map(branch).collect();
    let mut filter = crate::doc! { "a": { "$in": list } }.to_object();
    filter.insert("$or", branches);
    let filter = Filter::parse(&filter).unwrap();
    let fields = IndexFields::parse(&["a", "b", "c"]).unwrap();
    let planner_indexes: Vec<PlannerIndex<'_>> = (0..8)
        .map(|id| PlannerIndex {
            name: "abc",
            id,
            fields: &fields,
            unique: false,
            sparse: false,
            has_arrays: id % 2 == 0,
            has_oversized_values: false,
            entry_count: RECORD_COUNT,
        })
        .collect();
    let statistics = FixedStatistics {
        record_count: RECORD_COUNT,
        range_entries_by_index: (0..8).map(|id| (id, 1)).collect(),
    };
    let plan = plan(&filter, &Sort::default(), None, &planner_indexes, &statistics);
    let QueryAccessPath::Index { ranges, .. } = &plan.access else { panic!("{}", plan.reason) };
    assert_eq!((ranges.len(), plan.residual_filter.matches_everything()), (9000, false));
}

#[test]
fn a_plan_explains_itself() {
    let filter = r#"{"section":"games","size":{"$gte":1000,"$lt":5000},"tags":"x"}"#;
    let indexes = [IndexSpec { range_entries: Some(40), ..index_on(&["section", "-size"]) }];
    let plan = plan_query(filter, &["size"], Some(10), &indexes);
    let explained = Document::from_value(&plan.explain()).unwrap();
    let expected = crate::doc! {
        "access": "index",
        "index": "section_-size",
        "ranges": [{ "section": { "$eq": "games" }, "size": { "$gte": 1000, "$lt": 5000 } }],
        "range_count": 1,
        "reverse": true,
        "distinct": false,
        "residual": { "tags": { "$eq": "x" } },
        "sorted": true,
        "covered": false,
        "estimate": 40,
        "why": "index section_-size: conditions on section, size limit it; it has the requested \
                order; about 40 entries to read",
    };
    assert_eq!(explained.to_json(), expected.to_json());
    let plan = plan_query("{}", &["x"], None, &[]);
    let explained = Document::from_value(&plan.explain()).unwrap().to_json();
    assert!(
        explained.contains("all records; all matches are sorted; about 1000000 records to read"),
        "{explained}"
    );
}
