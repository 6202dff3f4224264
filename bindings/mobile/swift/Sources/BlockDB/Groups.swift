/// Describes the groups of `aggregate` as JSON, with the names of the engine.
func groups(
    _ filter: Document,
    _ by: [String],
    _ times: (per: String?, field: String?, zone: String?),
    _ fields: (sum: [String], min: [String], max: [String], avg: [String], distinct: [String]),
    _ sort: [String],
    _ limit: Int64?,
    _ asOf: LogPlace? = nil,
    _ allRevisions: Bool = false
) throws -> String {
    let list = { (names: [String]) in Value.array(names.map(Value.string)) }
    let text = { (name: String?) in name.map(Value.string) ?? .null }
    let query: Document = [
        "filter": .object(filter),
        "by": list(by),
        "per": text(times.per),
        "time": text(times.field),
        "time_zone": text(times.zone),
        "sum": list(fields.sum),
        "min": list(fields.min),
        "max": list(fields.max),
        "avg": list(fields.avg),
        "distinct": list(fields.distinct),
        "sort": list(sort),
        "limit": limit.map(Value.int) ?? .null,
        "as_of": text(asOf?.word),
        "all_revisions": .bool(allRevisions),
    ]
    return try Value.object(query).json()
}
