//! Reads the change journal. Each function returns entries newest first, or `None` if the apiserver has no journal.

use fairlead_journal::{PATH, Page, Query};

use crate::{Error, Session, Target};

/// The most requests for one query. A user who may read little gets pages with few entries.
const PAGES_MAX: usize = 40;

pub(crate) const ABSENT: &str =
    "the apiserver has no change journal: it is upstream's, an older Fairlead, or runs with --journal-max-size=0";

/// Reads pages until they hold `query.limit` entries, or all if that is 0. [`Page::next`] tells whether there are more.
///
/// # Errors
/// If a request fails.
#[fairlead_task::compiled_once]
pub async fn read(session: &Session, query: &Query) -> Result<Option<Page>, Error> {
    read_until(session, query, &|_| false).await
}

/// Like [`read`], but also ends when what it has is enough.
pub(crate) async fn read_until(
    session: &Session,
    query: &Query,
    is_enough: &(dyn Fn(&Page) -> bool + Sync),
) -> Result<Option<Page>, Error> {
    let Some(mut all) = page(session, query).await? else { return Ok(None) };
    let mut rest = query.clone();
    for _ in 1..PAGES_MAX {
        (rest.before, rest.limit) = (all.next, query.limit.saturating_sub(all.entries.len() as u64));
        if all.next == 0 || rest.limit == 0 && query.limit != 0 || is_enough(&all) {
            break;
        }
        let Some(older) = page(session, &rest).await? else { break };
        all.append(older);
    }
    Ok(Some(all))
}

async fn page(session: &Session, query: &Query) -> Result<Option<Page>, Error> {
    match session.client.get_raw(PATH.to_owned(), query.encode(), "application/json").await {
        Err(error) if error.is_not_found() => Ok(None),
        body => serde_json::from_slice(&body?)
            .map_err(|error| Error::Invalid(format!("cannot decode the journal: {error}"))),
    }
}

pub(crate) fn query_for(target: &Target) -> Query {
    let mut query = Query::default();
    query.resource = target.resource.group_resource().to_string();
    (query.namespace, query.name) = (target.namespace.clone(), target.name.clone());
    query
}

/// The error for an object without entries.
pub(crate) fn unrecorded(target: &Target, page: &Page) -> Error {
    let place = if target.namespace.is_empty() { String::new() } else { format!(" in namespace {}", target.namespace) };
    let mut parts =
        vec![format!("no change of {}/{}{place} is recorded", target.resource.kind.to_lowercase(), target.name)];
    parts.extend(page.gaps.iter().map(fairlead_explain::entry::gap));
    Error::Invalid(parts.join("; "))
}
