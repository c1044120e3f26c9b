//! A pod's terminal tab: the form that opens a session, and a session's screen.

use std::time::Duration;

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Pod;
use maud::{Html, html};

use super::object::Page;
use crate::problem::Result;
use crate::ui::{self, Tone};
use crate::view::rest;

const FRAME_INTERVAL: Duration = Duration::from_millis(25);

pub(super) async fn show(page: &Page<'_>) -> Result<()> {
    let view = page.view;
    crate::actions::check_writable(view)?;
    if !view.has("session") {
        page.layout(form(page).await?).await;
        return Ok(());
    }
    let terminal = view.cluster()?.terminals.get(page.target, view.get("session"))?;
    let layout = html! {
        form.tools.above method="post" {
            input type="hidden" name="session" value=(terminal.id);
            span.soft { "Container " (terminal.container) ". " kbd { "Shift" } "+" kbd { "Tab" } " leaves the terminal." }
            button name="do" value="close" { "Close the session" }
        }
        div #result data-keep {}
        (ui::region("end"))
        div #terminal.follow data-session=(terminal.id) {
            (ui::region("scrollback")) (ui::region("screen"))
            textarea aria-label="Terminal input" autocapitalize="off" spellcheck="false" autofocus {}
        }
    };
    page.layout(layout).await;
    let mut screen = terminal.screen.subscribe();
    screen.mark_changed();
    while screen.changed().await.is_ok() {
        let started = tokio::time::Instant::now();
        let ((scrollback, visible), end) = {
            let screen = screen.borrow_and_update();
            (screen.render(), screen.end.clone())
        };
        let pause = rest(started, FRAME_INTERVAL);
        view.set("scrollback", Ok(scrollback)).await;
        view.set("screen", Ok(visible)).await;
        view.set("end", Ok(end.map(|end| ui::notice(Tone::Soft, "Ended", &end)).unwrap_or_default())).await;
        tokio::time::sleep(pause).await;
    }
    Ok(())
}

async fn form(page: &Page<'_>) -> Result<Html> {
    let cluster = page.view.cluster()?;
    let pod = Pod::from_object(cluster.get(page.target).await?);
    let default = pod.annotation("kubectl.kubernetes.io/default-container").or(pod
        .spec()
        .containers()
        .first()
        .map(|first| first.name()));
    Ok(html! {
        section.card {
            h2 { "Open a terminal" }
            form.tools.padded method="post" {
                select name="container" aria-label="Container" {
                    @for each in pod.spec().all_containers() { option selected[Some(each.name()) == default] { (each.name()) } }
                }
                input name="command" placeholder="Command; default: bash or sh" aria-label="Command" size="30";
                button.primary name="do" value="shell" { "Connect" }
            }
            div #result data-keep {}
            @for open in cluster.terminals.of(page.target).iter().filter(|each| each.screen.borrow().end.is_none()) {
                footer { a href={ "?tab=terminal&session=" (open.id) } { "Return to session " (open.id) " in " (open.container) } }
            }
        }
    })
}
