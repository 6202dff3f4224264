use proptest::prelude::*;

use super::*;
use crate::document::Document;

fn in_zurich() -> ValueOrder {
    let time = Arc::new(EventTime::new("at", None, Some("Europe/Zurich")).unwrap());
    ValueOrder::of(&Target::parse("v").unwrap(), Some(&time))
}

#[test]
fn amounts_and_times_are_ordered_by_their_meaning() {
    let ascending = r##"{"v": [
        null, false, true, "", "#1",
        "-120.50", -9, "-8.5", "-0.001", 0, "0.00", 0.1, "0.10", "0.1000000000000000000001",
        "1.1", "1.10", "1.2", "007", "8.00", 9, "9.5", "10", "1a", "25.10", "99", "9f", "120.50", "1E+3",
        9007199254740992.0, 9007199254740993, "9007199254740993.5", 1e300,
        "2026-03-01T00:30:00+02:00", "2026-03-01", "2026-03-01 00:30", {"$timestamp": "2026-03-01T00:00:00Z"},
        "2026-03-01T00:00:00Z", "2026-03-01T00:00:00.5Z", "2026-02-28T23:00:00-05:00",
        "2026-03-29 01:59", "2026-03-29 02:30", "2026-03-29 03:00", "2026-03-29 03:15",
        "1,200.00", "12 Monkeys", "Alien", "a", ["9"], ["10"], {"a": 1}
    ]}"##;
    let values = Document::from_json(ascending).unwrap().get("v").unwrap().unwrap();
    let values = values.as_array().unwrap();
    let order = in_zurich();
    for (a_index, a) in values.iter().enumerate() {
        for (b_index, b) in values.iter().enumerate() {
            assert_eq!(order.compare(a, b), a_index.cmp(&b_index), "{a:?} and {b:?}");
            assert_eq!(order.key(a).cmp(&order.key(b)), a_index.cmp(&b_index), "{a:?} and {b:?}");
        }
    }
    assert!(order.compare(&Value::Int(12), &Value::Float(12.0)).is_eq());
    assert_eq!(order.key(&Value::Int(1 << 60)), order.key(&Value::Float((1_i64 << 60) as f64)));
}

fn stored(value: &Value) -> Vec<u8> {
    let mut encoded = Vec::new();
    order::encode(value, false, &mut encoded);
    encoded
}

fn notations_of(values: &[Value]) -> Notations {
    let mut notations = Notations::default();
    values.iter().for_each(|value| _ = notations.add_encoded(&stored(value)));
    notations
}

fn any_value() -> impl Strategy<Value = Value> {
    prop_oneof![
        (-20..20_i64).prop_map(Value::Int),
        any::<i64>().prop_map(Value::Int),
        proptest::num::f64::NORMAL.prop_map(Value::Float),
        (0..3_i64).prop_map(|micros| Timestamp::from_micros(micros).into()),
        "[-+.019aeE!:]{0,4}".prop_map(Value::String),
        "[019]{2}(\\.[019]{1,2})?".prop_map(Value::String),
        "2026-03-29([T ]0[1-3]:[03]0(:00(\\.[05]{1,2})?)?(Z|\\+01:00|-01:00| UTC)?)?"
            .prop_map(Value::String),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::case_count(40_000)))]

    #[test]
    fn the_summary_promises_the_stored_order_only_if_it_is_right(a in any_value(), b in any_value()) {
        let order = in_zurich();
        let expected = order.key(&a).cmp(&order.key(&b));
        prop_assert_eq!(order.compare(&a, &b), expected);
        if notations_of(&[a.clone(), b.clone()]).keeps_order() {
            prop_assert_eq!(order::compare(&a, &b), expected);
        }
        let mut key = Vec::new();
        order.encode_stored(&mut &stored(&a)[..], &mut key).unwrap();
        prop_assert_eq!(key, order.key(&a));
    }

    #[test]
    fn hexadecimal_ids_of_one_length_keep_the_order_of_their_characters(
        ids in prop::collection::vec("[0019aef]{4}".prop_map(Value::String), 2),
    ) {
        prop_assert!(notations_of(&ids).keeps_order());
        prop_assert_eq!(in_zurich().compare(&ids[0], &ids[1]), order::compare(&ids[0], &ids[1]));
    }
}
