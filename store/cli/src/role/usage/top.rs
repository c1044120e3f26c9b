//! `fairlead top`: the largest flows of all members, refreshed on a terminal.

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_store_usage::{Flow, Order, prefix_name};

use super::{Gathered, gather, size_and_quota};
use crate::etcd_flags::Connection;
use crate::role::member::etcdctl::Flags;
use crate::role::member::survey::survey;
use crate::role::process::{exit_code, print, runtime};

const REFRESH: Duration = Duration::from_secs(2);
/// Moves the cursor to the top, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// The arguments of `top`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Sort by the bytes that were written since the members started, instead of the current load.
    #[arg(long)]
    written: bool,
    /// Show this many flows.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    /// Print one table and exit, as when the output is no terminal.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    connection: Flags,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    exit_code(runtime("top").and_then(|runtime| runtime.block_on(follow(args))))
}

async fn follow(args: &Args) -> anyhow::Result<u8> {
    let connection = args.connection.connection()?.context("set --endpoints or ETCDCTL_ENDPOINTS")?;
    let mut text = screen(args, &connection).await?;
    if args.once || !std::io::stdout().is_terminal() {
        return Ok(u8::from(print(&text) != ExitCode::SUCCESS));
    }
    while print(&format!("{CLEAR}{text}")) == ExitCode::SUCCESS {
        tokio::time::sleep(REFRESH).await;
        text = screen(args, &connection).await.unwrap_or_else(|error| format!("{error:#}\n"));
    }
    Ok(1)
}

async fn screen(args: &Args, connection: &Connection) -> anyhow::Result<String> {
    let survey = survey(connection).await?;
    let Gathered { flows, reporting, missing } = gather(&survey, connection).await;
    anyhow::ensure!(reporting > 0, "no member reports its flows:\n  {}", missing.join("\n  "));
    let mut text =
        format!("{reporting} of {} members. The store uses {}.\n", survey.members.len(), size_and_quota(&survey));
    text.extend(missing.iter().map(|member| format!("Not included: {member}\n")));
    let mut shown = flows.largest(if args.written { Order::Written } else { Order::Load });
    shown.truncate(args.limit);
    let client_width = shown.iter().map(|flow| flow.client.chars().count()).fold("CLIENT".len(), usize::max);
    let line = |cells: [String; 9], client: &str, prefix: &str| {
        let figures = cells.map(|cell| format!("{cell:>9}")).join(" ");
        format!("{figures}  {client:<client_width$}  {prefix}\n")
    };
    text += &line(Flow::COLUMNS.map(str::to_uppercase), "CLIENT", "PREFIX");
    text.extend(shown.iter().map(|flow| line(flow.cells(), &flow.client, &prefix_name(&flow.prefix))));
    Ok(text)
}
