//! The names that async methods had in earlier versions. Programs for these versions still call them; new code must not.

use super::{Collection, Db, Find, Transaction, TransactionCollection, TransactionFind};
use crate::document::Document;
use crate::error::Result;
use crate::{Aggregate, CommitInfo, FindQuery, QueryWarnings};

#[doc(hidden)]
impl Db {
    pub async fn settle(&self) -> Result<()> {
        self.wait_until_idle().await
    }
}

#[doc(hidden)]
impl Transaction {
    pub async fn commit_now(&self) -> Result<CommitInfo> {
        self.commit_by_ref().await
    }
}

#[doc(hidden)]
impl Collection {
    pub fn find_as(&self, query: FindQuery) -> Find {
        self.find_by_query(query)
    }

    pub async fn aggregate_tallying(
        &self,
        query: &Aggregate,
        warnings: &QueryWarnings,
    ) -> Result<Vec<Document>> {
        self.aggregate_with_warnings(query, warnings).await
    }
}

#[doc(hidden)]
impl TransactionCollection {
    pub fn find_as(&self, query: FindQuery) -> TransactionFind {
        self.find_by_query(query)
    }
}

#[doc(hidden)]
impl Find {
    pub fn tallying(self, warnings: &QueryWarnings) -> Self {
        self.with_warnings(warnings)
    }
}
