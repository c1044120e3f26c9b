//! Values that only functions know: addresses, quantities, questions about access.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use ::regex::Regex;
use fairlead_api::quantity::Quantity;
use fairlead_kinds::check::ip::Network;
use fairlead_kinds::check::semver::Semver;

use super::access::{AccessCheck, Authorizer, Decision};
use super::named_formats::NamedFormat;
use super::url::Url;

/// Short names in the tables of declarations, and the names that programs see.
pub(crate) const TYPES: [(&str, &str); 12] = [
    ("URL", "kubernetes.URL"),
    ("IP", "net.IP"),
    ("CIDR", "net.CIDR"),
    ("Quantity", "kubernetes.Quantity"),
    ("Semver", "kubernetes.Semver"),
    ("Format", "kubernetes.NamedFormat"),
    ("Authorizer", AUTHORIZER),
    ("PathCheck", PATH_CHECK),
    ("GroupCheck", GROUP_CHECK),
    ("ResourceCheck", RESOURCE_CHECK),
    ("Decision", "kubernetes.authorization.Decision"),
    ("Pattern", "string"),
];

/// The type of `authorizer`.
pub const AUTHORIZER: &str = "kubernetes.authorization.Authorizer";
const PATH_CHECK: &str = "kubernetes.authorization.PathCheck";
const GROUP_CHECK: &str = "kubernetes.authorization.GroupCheck";
/// The type of `authorizer.requestResource`.
pub const RESOURCE_CHECK: &str = "kubernetes.authorization.ResourceCheck";

/// How far a question about access has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// About nothing yet, perhaps about another user.
    Open,
    Group,
    Resource,
    Path,
}

/// A value of a library.
#[derive(Clone, Debug)]
pub enum Special<'a> {
    /// A URL.
    Url(Arc<Url>),
    /// An address.
    Ip(IpAddr),
    /// A network.
    Cidr(Network),
    /// A quantity.
    Quantity(Arc<Quantity>),
    /// A semantic version.
    Semver(Arc<Semver>),
    /// A format with a name.
    Format(&'static NamedFormat),
    /// A question about access that is being put together.
    Access(Access<'a>),
    /// The answer to one.
    Decision(Arc<Decision>),
    /// A regular expression that was read with the program.
    Pattern(Arc<Regex>, usize),
}

/// A question about access, and who can answer it.
#[derive(Clone, Debug)]
pub struct Access<'a> {
    pub(crate) stage: Stage,
    pub(crate) check: Arc<AccessCheck>,
    pub(crate) authorizer: &'a dyn Authorizer,
}

impl Special<'_> {
    pub(crate) fn type_name(&self) -> &'static str {
        let short = match self {
            Special::Url(_) => "URL",
            Special::Ip(_) => "IP",
            Special::Cidr(_) => "CIDR",
            Special::Quantity(_) => "Quantity",
            Special::Semver(_) => "Semver",
            Special::Format(_) => "Format",
            Special::Access(Access { stage, .. }) => match stage {
                Stage::Open => "Authorizer",
                Stage::Group => "GroupCheck",
                Stage::Resource => "ResourceCheck",
                Stage::Path => "PathCheck",
            },
            Special::Decision(_) => "Decision",
            Special::Pattern(..) => "Pattern",
        };
        TYPES.iter().find(|(each, _)| *each == short).map_or(short, |(_, name)| name)
    }
}

impl PartialEq for Special<'_> {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Special::Url(a), Special::Url(b)) => a == b,
            (Special::Ip(a), Special::Ip(b)) => a == b,
            (Special::Cidr(a), Special::Cidr(b)) => a == b,
            (Special::Quantity(a), Special::Quantity(b)) => a == b,
            (Special::Semver(a), Special::Semver(b)) => a.order(b).is_eq(),
            (Special::Format(a), Special::Format(b)) => a.name == b.name,
            (Special::Access(a), Special::Access(b)) => a.stage == b.stage && a.check == b.check,
            (Special::Decision(a), Special::Decision(b)) => a == b,
            _ => false,
        }
    }
}

impl fmt::Display for Special<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Special::Url(url) => write!(to, "{url}"),
            Special::Ip(address) => write!(to, "{address}"),
            // With all bits of the address.
            Special::Cidr(network) => write!(to, "{}/{}", network.address, network.prefix),
            Special::Quantity(quantity) => write!(to, "{quantity}"),
            Special::Semver(version) => write!(to, "{version}"),
            Special::Format(format) => to.write_str(format.name),
            Special::Access(access) => write!(to, "{}", access.check),
            Special::Decision(decision) => to.write_str(&decision.reason),
            Special::Pattern(pattern, _) => write!(to, "{pattern}"),
        }
    }
}
