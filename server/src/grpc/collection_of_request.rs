//! Finds the collection in a request for records, so that the request is counted for it.

use std::any::Any;

use blockdb_proto::v1;

/// The collection of `request`, or that of its first part. The compiler resolves the types, so this costs nothing.
pub fn collection_of<T: Any>(request: &T) -> Option<&str> {
    let request: &dyn Any = request;
    macro_rules! find_collection {
        ($($type:ident: $it:ident => $name:expr,)*) => {$(
            if let Some($it) = request.downcast_ref::<v1::$type>() {
                return Some(&$name);
            }
        )*};
    }
    find_collection! {
        InsertRequest: it => it.collection,
        InsertEachRequest: it => it.inserts.first()?.collection,
        PutRequest: it => it.collection,
        GetRequest: it => it.collection,
        GetEachRequest: it => it.gets.first()?.collection,
        ProveRequest: it => it.collection,
        ProveEachRequest: it => it.proofs.first()?.collection,
        GetManyRequest: it => it.collection,
        HistoryRequest: it => it.collection,
        ScanRequest: it => it.collection,
        FindRequest: it => it.collection,
        FindPageRequest: it => it.query.as_ref()?.collection,
        CountRequest: it => it.collection,
        ChangesRequest: it => it.collection,
    }
    None
}
