//! The text of the alert `tenant`.

use std::time::Duration;

use tokio::time::timeout;

use crate::context::ServerContext;
use crate::tasks::spawn_blocking;

/// The alert quotes at most this many warnings.
const WARNINGS_MAX: usize = 10;
/// Counting can read from the disk, and a disk that hangs must not delay the other alerts.
const COUNTING_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns `None` if no tenant has a warning.
pub async fn alert_message(server: &ServerContext) -> Option<String> {
    let table = match server.app.authenticator.registry().table() {
        Ok(table) => table,
        Err(error) => return Some(format!("the tenants cannot be read: {error}")),
    };
    table.tenants().next()?;
    let database = server.app.unrestricted_engine.clone();
    let counting = spawn_blocking(move || table.tenant_warnings(&database));
    let Ok(Ok(mut warnings)) = timeout(COUNTING_TIME_MAX, counting).await else {
        return Some("the usage of the tenants could not be counted".to_owned());
    };
    if warnings.len() > WARNINGS_MAX {
        let rest = warnings.split_off(WARNINGS_MAX).len();
        warnings.push(format!("`blockdb tenant list` shows {rest} more warnings"));
    }
    (!warnings.is_empty()).then(|| warnings.join(" | "))
}
