//! Enables auth with the chart's root password. It changes nothing once auth is on, and can be repeated after any failure.

use anyhow::{Context as _, Result};
use fairlead_etcd_client::{Client, Error};

const ROOT: &str = "root";

/// What happens to a user root that exists while auth is off.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExistingRoot {
    /// For a restore, which can still refuse.
    Kept,
    /// For a running release, whose pods would otherwise lock themselves out.
    GetsPassword,
}

fn exists(error: &Error) -> bool {
    error.message().ends_with("already exists")
}

/// `client` must have root's credentials.
pub(super) async fn enable(client: &Client, password: &str, existing: ExistingRoot) -> Result<()> {
    let enabled = async {
        if client.auth_status().await?.enabled {
            return Ok(());
        }
        match client.user_add(ROOT, Some(password)).await {
            Err(error) if exists(&error) && existing == ExistingRoot::Kept => {}
            Err(error) if exists(&error) => {
                tracing::warn!(
                    "auth is off although auth.enabled is set; turning it on, with the Secret's password for root"
                );
                client.user_change_password(ROOT, password).await?;
            }
            added => added.map(drop)?,
        }
        match client.role_add(ROOT).await {
            Err(error) if exists(&error) => {}
            added => added.map(drop)?,
        }
        client.user_grant_role(ROOT, ROOT).await?;
        client.auth_enable().await.map(drop)
    };
    enabled.await.context("cannot enable auth")
}
