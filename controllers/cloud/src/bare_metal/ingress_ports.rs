//! Finds the ports that the built-in ingress serves on the nodes' addresses. That is rarely needed, so nothing is cached.

use std::collections::BTreeMap;

use fairlead_api::object::{Object, Value};
use fairlead_client::rest::{self, Client, ListOptions, Resource, found};
use fairlead_client::typed::Api;
use fairlead_typed::Kind as _;
use fairlead_typed::networking_v1::{Ingress, IngressClass};

const CLASS: &str = "fairlead";
const CONTROLLER: &str = "fairlead.io/ingress";
const GROUP: &str = "gateway.networking.k8s.io";

async fn list_if_installed(client: &Client, resource: Resource) -> Result<Vec<Object>, rest::Error> {
    let listed = found(client.api(&resource).list_all(&ListOptions::default()).await)?;
    Ok(listed.map(|list| list.items).unwrap_or_default())
}

/// The rule of `fairlead_ingress::is_ours`. Another controller's Ingresses show the addresses of that controller's own Service.
fn is_built_in(ingress: &Ingress, classes: &[IngressClass]) -> bool {
    let is_ours = |class: &IngressClass| class.spec().controller() == CONTROLLER;
    let is_default =
        |class: &&IngressClass| class.annotation("ingressclass.kubernetes.io/is-default-class") == Some("true");
    match ingress.annotation("kubernetes.io/ingress.class").or(ingress.spec().ingress_class_name()) {
        Some(name) => classes.iter().find(|class| class.name() == name).map_or(name == CLASS, is_ours),
        None => classes.iter().filter(is_default).any(is_ours) || classes.iter().all(is_ours),
    }
}

/// An object that uses each TCP port on one of `addresses`.
pub(super) async fn read(client: &Client, addresses: &[String]) -> Result<BTreeMap<i64, String>, rest::Error> {
    let (mut users, all) = (BTreeMap::new(), ListOptions::default());
    let is_node = |address: &str| addresses.iter().any(|it| it == address);
    let classes = Api::<IngressClass>::new(client).list(&all).await?;
    for ingress in Api::<Ingress>::new(client).list(&all).await? {
        if is_built_in(&ingress, &classes)
            && ingress.status().load_balancer().ingress().iter().any(|it| is_node(it.ip()))
        {
            users.extend([80, 443].map(|port| (port, format!("Ingress {}/{}", ingress.namespace(), ingress.name()))));
        }
    }
    let mut classes =
        list_if_installed(client, Resource::cluster(GROUP, "v1", "gatewayclasses", "GatewayClass")).await?;
    classes.retain(|class| class.fields.map("spec").and_then(|spec| spec.text("controllerName")) == Some(CONTROLLER));
    for gateway in list_if_installed(client, Resource::namespaced(GROUP, "v1", "gateways", "Gateway")).await? {
        let Some((spec, status)) = gateway.fields.map("spec").zip(gateway.fields.map("status")) else { continue };
        if classes.iter().any(|class| spec.text("gatewayClassName") == Some(class.name()))
            && status.list("addresses").iter().filter_map(|it| it.at(&["value"])?.as_str()).any(is_node)
        {
            let ports = spec.list("listeners").iter().filter_map(|it| it.at(&["port"]).and_then(Value::as_int));
            users.extend(ports.map(|port| (port, format!("Gateway {}/{}", gateway.namespace(), gateway.name()))));
        }
    }
    Ok(users)
}
