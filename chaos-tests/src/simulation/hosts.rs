//! Simulated members as the scripts of incidents see them.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use fairlead_store::base::simulated;
use http_body::Body as _;
use tonic::body::Body;
use tower::ServiceExt as _;

use super::call::Caller;
use super::machines::Simulated;
use super::member::client_url;
use super::sickness::{BALLAST, cure, is_sick, sicken};
use super::stage::Stage;
use crate::fault::Sickness;
use crate::operate::hosts::Hosts;
use crate::page::Page;

#[tonic::async_trait]
impl Hosts for Simulated {
    async fn election_timeout(&self) -> Result<Duration> {
        let longest = self.on_stage(|stage| stage.election_ms().into_iter().max().context("there is no member"));
        longest.await.map(Duration::from_millis)
    }

    async fn metrics(&self, member: usize) -> Result<Page> {
        let (network, url) = (self.network.clone(), client_url(member));
        let request = http::Request::get(format!("{url}/metrics")).body(Body::empty())?;
        let caller = Caller { from: network.sender(self.members), network, url };
        let response = caller.oneshot(request).await.map_err(|error| anyhow!("cannot get /metrics: {error}"))?;
        let (mut body, mut text) = (response.into_body(), Vec::new());
        while let Some(frame) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            text.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        Ok(Page::parse(&String::from_utf8(text)?))
    }

    async fn completes_handshake(&self, _: usize) -> Option<bool> {
        None
    }

    async fn take_down(&self, member: usize, gracefully: bool) -> Result<()> {
        let stop = move |stage: &mut Stage| {
            stage.take_down(member, gracefully);
            Ok(())
        };
        self.on_stage(stop).await?;
        self.until_exit(member).await
    }

    async fn try_start(&self, member: usize) -> Result<()> {
        self.on_stage(move |stage| stage.start(member)).await
    }

    async fn until_exit(&self, member: usize) -> Result<()> {
        while self.on_stage(move |stage| Ok(stage.member(member).has_power())).await? {}
        Ok(())
    }

    async fn bring_up(&self, member: usize) -> Result<()> {
        self.on_stage(move |stage| stage.bring_up(member)).await
    }

    async fn files(&self, member: usize) -> Result<Vec<PathBuf>> {
        self.on_stage(move |stage| Ok(stage.member(member).files()?)).await
    }

    async fn read(&self, member: usize, file: &Path) -> Result<Option<Vec<u8>>> {
        let file = file.to_owned();
        self.on_stage(move |stage| Ok(stage.member(member).read(&file)?)).await
    }

    async fn write(&self, member: usize, file: &Path, content: Option<Vec<u8>>) -> Result<()> {
        let file = file.to_owned();
        self.on_stage(move |stage| Ok(stage.member(member).write(&file, content)?)).await
    }

    async fn copy_data(&self, member: usize) -> Result<()> {
        self.on_stage(move |stage| stage.member(member).copy_data()).await
    }

    async fn swap_data(&self, member: usize) -> Result<()> {
        self.on_stage(move |stage| stage.member(member).swap_data()).await
    }

    async fn promote_standby(&self, _: usize) -> Result<String> {
        Err(anyhow!("the promotion of a standby needs real processes"))
    }

    fn block_dialling(&self, _: u64, from: usize, to: usize) {
        self.network.block_dialling(from, to);
    }

    fn held(&self, from: usize, to: usize) -> u64 {
        self.network.held_dialling(from, to)
    }

    fn throttle(&self, _: u64, from: usize, to: usize, bytes_per_second: u32) {
        self.network.throttle(from, to, bytes_per_second);
    }

    async fn delay_syncs(&self, _: usize, delay: Duration) -> Result<()> {
        simulated::set_sync_delay(delay);
        Ok(())
    }

    async fn lift(&self, _: u64) -> Result<()> {
        simulated::set_sync_delay(Duration::ZERO);
        self.network.lift_shaping();
        Ok(())
    }

    fn ballast(&self) -> (u64, usize) {
        BALLAST
    }

    async fn sicken(&self, member: usize, sickness: Sickness) -> Result<()> {
        let begin = move |stage: &mut Stage| {
            sicken(stage, member, sickness);
            Ok(())
        };
        self.on_stage(begin).await
    }

    fn keep_full(&self, _: usize) -> Result<()> {
        Ok(())
    }

    async fn is_sick(&self, member: usize, sickness: Sickness) -> Result<bool> {
        self.on_stage(move |stage| Ok(is_sick(stage, member, sickness))).await
    }

    async fn cure(&self, member: usize, sickness: Sickness) -> Result<()> {
        self.on_stage(move |stage| cure(stage, member, sickness)).await
    }
}
