//! Who uses the store, as in `fairlead top`, and what takes its space, as in `fairlead du`.

use std::time::Instant;

use bytes::Bytes;
use fairlead_store_usage::{Flow, Order, Scan, Space, prefix_name};
use maud::{Html, html};

use crate::problem::{Cause, Result};
use crate::store::Store;
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};

const ROWS_MAX: usize = 50;

pub(super) async fn show(view: &View) -> Result<()> {
    let store = view.store()?;
    let tools = html! {
        (ui::toggle(view, "written", "Sort by bytes written", "Sort by load"))
        (ui::toggle(view, "space", "Measure the space", "Hide the space"))
    };
    let heading = ui::heading("Clients", "Each client's requests by prefix, on all members", tools);
    view.layout(html! { (heading) (ui::region("space")) (ui::region("flows")) }).await;
    // A scan reads every value, so it runs once, and only when it is asked for.
    let measure = async {
        if view.has("space")
            && let Err(problem) = measure(view, store).await
        {
            view.set("space", Err(problem)).await;
        }
    };
    tokio::join!(view.live("flows", REFRESH, || flows(view, store)), measure);
    Ok(())
}

async fn flows(view: &View, store: &Store) -> Result<Html> {
    let (flows, missing) = store.flows().await;
    let order = if view.has("written") { Order::Written } else { Order::Load };
    let rows = html! {
        @for flow in flows.largest(order).into_iter().take(ROWS_MAX) {
            tr {
                td { b { (ui::clip(&flow.client, 100)) } }
                td { (prefix_name(&flow.prefix)) }
                @for cell in flow.cells() { td { (cell) } }
            }
        }
    };
    let columns = [&["Client", "Prefix"][..], &Flow::COLUMNS].concat();
    Ok(html! {
        @for (url, problem) in missing {
            @let reason = match problem.cause {
                Cause::Forbidden => "This needs the role root.",
                _ if problem.message.contains("unknown service") => "It runs etcd or Fairlead before 0.7, which count no flows.",
                _ => problem.message.as_str(),
            };
            (ui::notice(Tone::Warn, &format!("{url} is not included"), reason))
        }
        (ui::card("Largest flows", ui::table(&columns, rows, "No member has reported a request.")))
    })
}

async fn measure(view: &View, store: &Store) -> Result<()> {
    let (client, _) = store.reachable().await?;
    let mut scan = Scan::new(Bytes::new(), 2);
    let mut shown_at: Option<Instant> = None;
    while scan.step(&client).await? {
        if shown_at.is_none_or(|at| at.elapsed() >= REFRESH) {
            view.set("space", Ok(space("Space so far", &scan.space))).await;
            shown_at = Some(Instant::now());
        }
    }
    scan.space.add_written(&store.flows().await.0);
    view.set("space", Ok(space("Space when this page was opened", &scan.space))).await;
    Ok(())
}

fn space(title: &str, space: &Space) -> Html {
    let rows = html! { @for row in space.rows().iter().take(ROWS_MAX) { tr { @for cell in row { td { (ui::clip(cell, 300)) } } } } };
    let title = format!("{title}: {} keys, {}", space.total.keys, ui::bytes(space.total.bytes as f64));
    ui::card(&title, ui::table(&Space::COLUMNS, rows, "No keys."))
}
