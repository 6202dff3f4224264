//! The law for JSON: pages of events, and orders that have a list under a name that pages use too.

use serde_json::{Value, json};

use super::{Dice, play_cases};

const LIST_NAMES: [&str; 6] = ["items", "data", "payments", "transactions", "result", "lines"];

fn event(number: usize) -> Value {
    json!({ "n": number, "created_at": format!("2026-03-{:02}T10:00:00Z", number + 1) })
}

fn page(dice: &mut Dice, list_name: &str, events: &[Value]) -> Value {
    match dice.below(4) {
        0 => json!({ list_name: events }),
        1 => json!({ list_name: events, "has_more": false, "url": "/v1/events" }),
        2 => {
            json!({ "success": true, "errors": [], list_name: events, "result_info": { "per_page": 9 } })
        }
        _ => json!({ "total": events.len(), list_name: events, "next": null }),
    }
}

fn order(dice: &mut Dice, number: usize, list_name: &str, events: &[Value]) -> Value {
    let (name, value) = [
        ("order_id", json!(7)),
        ("id", json!("R-7")),
        ("customer", json!("Acme")),
        ("total", json!(150.5)),
        ("payer", json!({ "name": "Ada" })),
    ][dice.below(5)]
    .clone();
    let mut order = json!({ name: value, "note": format!("order {number}"), list_name: events });
    if dice.one_in(4) {
        order["total_count"] = events.len().into();
    }
    order
}

#[test]
fn a_document_is_stored_whole_and_only_a_page_is_unwrapped() {
    play_cases(|dice, trial| {
        let list_name = dice.pick(&LIST_NAMES);
        let mut expected: Vec<Value> = Vec::new();
        let mut is_page = dice.one_in(2);
        for part in 0..3 {
            is_page &= part == 0 || !dice.one_in(6);
            let events: Vec<Value> = (2 * part..2 * part + 3).map(event).collect();
            let (text, documents) = match is_page {
                true => (page(dice, list_name, &events).to_string(), events),
                false => {
                    let orders: Vec<Value> = (0..=dice.below(2))
                        .map(|it| order(dice, 2 * part + it, list_name, &events))
                        .collect();
                    let orders = match dice.one_in(4) {
                        true => orders.iter().map(|it| json!({ "refund": it })).collect(),
                        false => orders,
                    };
                    (orders.iter().map(|it| format!("{it}\n")).collect(), orders)
                }
            };
            let Some(report) = trial.import(dice, &format!("{part}.json"), &text) else {
                return false;
            };
            assert_eq!(report.read, documents.len() as u64, "{}", trial.story);
            for document in documents {
                if !expected.contains(&document) {
                    expected.push(document);
                }
            }
            let stored = trial.documents();
            assert!(
                stored.len() == expected.len() && expected.iter().all(|it| stored.contains(it)),
                "{stored:?}\n{}",
                trial.story
            );
        }
        true
    });
}
