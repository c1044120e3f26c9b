//! What an issuer's claims have to say and how they become a user: checked, with all expressions compiled.
//!
//! Source: apiserver `pkg/apis/apiserver/validation/validation.go`, `pkg/authentication/cel/compile.go`.

use std::collections::HashSet;
use std::sync::LazyLock;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::Value;
use fairlead_cel::{Env, Program, Struct, Type};
use fairlead_kinds::check::{Cursor, domains};

use super::written::{ClaimRule, Issuer, Jwt, Mapping, Mappings, UserRule};
use crate::remote::Remote;

/// Where a part of the user comes from.
#[derive(Debug, Default)]
pub(super) enum Source {
    /// Nowhere.
    #[default]
    None,
    /// A claim, with this before it.
    Claim(String, String),
    /// An expression over `claims`.
    Expression(Expression),
}

/// An expression, with its text for complaints.
#[derive(Debug)]
pub(super) struct Expression {
    pub(super) text: String,
    pub(super) program: Box<Program>,
}

/// An expression that must be true, and what is said if it is not.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) expression: Expression,
    pub(super) message: String,
}

/// An issuer, ready for use.
#[derive(Debug, Default)]
pub struct Rules {
    pub(super) issuer: Issuer,
    pub(super) username: Source,
    pub(super) groups: Source,
    pub(super) uid: Source,
    pub(super) extra: Vec<(String, Expression)>,
    /// Claims and the values that they must have.
    pub(super) required: Vec<(String, String)>,
    pub(super) claims: Vec<Condition>,
    pub(super) user: Vec<Condition>,
}

/// What expressions about claims, and those about the user, may speak of.
static ENVIRONMENTS: LazyLock<[Env; 2]> = LazyLock::new(|| {
    let texts = || Type::list(Type::String);
    let user = Struct::new(
        "kubernetes.UserInfo",
        vec![
            ("username".to_owned(), Type::String),
            ("uid".to_owned(), Type::String),
            ("groups".to_owned(), texts()),
            ("extra".to_owned(), Type::map(Type::String, texts())),
        ],
    );
    [Env::new().with("claims", Type::map(Type::String, Type::Dyn)), Env::new().with("user", Type::Struct(user.into()))]
});

/// Complaints, and the words for them.
struct Checker<'e> {
    errors: &'e mut Vec<Error>,
}

const BOTH: &str = "claim and expression can't both be set";

impl Checker<'_> {
    fn invalid(&mut self, path: &Path, value: impl Into<Value>, why: impl Into<String>) {
        self.errors.push(Error::invalid(path, value, why));
    }

    fn compiled(&mut self, env: &Env, text: &str, path: &Path, must_be_bool: bool) -> Option<Expression> {
        match env.compile(text) {
            Err(issues) => self.invalid(path, text, format!("compilation failed: {issues}")),
            Ok(program) if must_be_bool && *program.returns() != Type::Bool => {
                self.invalid(path, text, "must evaluate to bool");
            }
            Ok(program) => return Some(Expression { text: text.to_owned(), program: program.into() }),
        }
        None
    }

    fn claims(&mut self, text: &str, path: &Path) -> Option<Expression> {
        self.compiled(&ENVIRONMENTS[0], text, path, false)
    }

    fn url(&mut self, url: &str, own: &[String], path: &Path) {
        if own.iter().any(|each| each == url) {
            let (mut own, why) = (own.to_vec(), "URL must not overlap with disallowed issuers");
            own.sort();
            own.dedup();
            self.invalid(path, url, format!("{why}: [{}]", own.join(" ")));
        }
        let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (scheme, rest) = rest.split_once("://").unwrap_or(("", rest));
        let authority = rest.split('/').next().unwrap_or_default();
        for (is_wrong, why) in [
            (scheme != "https", "URL scheme must be https"),
            (authority.contains('@'), "URL must not contain a username or password"),
            (!query.is_empty(), "URL must not contain a query"),
            (!fragment.is_empty(), "URL must not contain a fragment"),
        ] {
            if is_wrong {
                self.invalid(path, url, why);
            }
        }
    }

    fn issuer(&mut self, issuer: &Issuer, own: &[String], path: &Path) {
        let Issuer { url, discovery_url, certificate_authority, egress_selector_type: egress, .. } = issuer;
        match url.is_empty() {
            true => self.errors.push(Error::required(&path.child("url"), "")),
            false => self.url(url, own, &path.child("url")),
        }
        if !discovery_url.is_empty() {
            let path = path.child("discoveryURL");
            if !url.is_empty() && url.trim_end_matches('/') == discovery_url.trim_end_matches('/') {
                self.invalid(&path, discovery_url.as_str(), "discoveryURL must be different from URL");
            }
            self.url(discovery_url, &[], &path);
        }
        self.audiences(issuer, path);
        if !certificate_authority.is_empty()
            && let Err(error) = Remote::new(Some(certificate_authority.as_bytes()), None)
        {
            self.invalid(&path.child("certificateAuthority"), "<omitted>", error.to_string());
        }
        let path = path.child("egressSelectorType");
        match egress.as_str() {
            "" => {}
            "controlplane" | "cluster" => {
                self.errors.push(Error::forbidden(&path, "egress selectors are not supported; remove this field"));
            }
            _ => self.invalid(&path, egress.as_str(), "egress selector must be either controlplane or cluster"),
        }
    }

    fn audiences(&mut self, Issuer { audiences, audience_match_policy: policy, .. }: &Issuer, path: &Path) {
        let (path, policy_path) = (path.child("audiences"), path.child("audienceMatchPolicy"));
        for (at, audience) in audiences.iter().enumerate() {
            if audience.is_empty() {
                self.errors.push(Error::required(&path.index(at), ""));
            }
            if audiences[..at].contains(audience) {
                self.errors.push(Error::duplicate(&path.index(at), audience.as_str()));
            }
        }
        match (audiences.len(), policy.as_str()) {
            (0, _) => self.errors.push(Error::required(&path, format!("at least one {path} is required"))),
            (1, "" | "MatchAny") | (2.., "MatchAny") => {}
            (1, _) => {
                let why = "audienceMatchPolicy must be empty or MatchAny for single audience";
                self.invalid(&policy_path, policy.as_str(), why);
            }
            _ => {
                let why = "audienceMatchPolicy must be MatchAny for multiple audiences";
                self.invalid(&policy_path, policy.as_str(), why);
            }
        }
    }

    /// A claim or an expression; `needs` says which of the claim and its prefix must be there.
    fn source(&mut self, mapping: &Mapping, path: &Path, needs: (bool, bool)) -> Source {
        let Mapping { claim, prefix, expression } = mapping;
        match (claim.is_empty(), expression.is_empty()) {
            (false, false) => self.invalid(path, "", BOTH),
            (true, true) if needs.0 => {
                self.errors.push(Error::required(path, "claim or expression is required"));
            }
            (true, true) => {}
            (true, false) => {
                if let Some(prefix) = prefix {
                    let why = "may not be specified when expression is set";
                    self.invalid(&path.child("prefix"), prefix.as_str(), why);
                }
                let compiled = self.claims(expression, &path.child("expression"));
                return compiled.map_or(Source::None, Source::Expression);
            }
            (false, true) => {
                if needs.1 && prefix.is_none() {
                    let why =
                        "prefix is required when claim is set. It can be set to an empty string to disable prefixing";
                    self.errors.push(Error::required(&path.child("prefix"), why));
                }
                return Source::Claim(claim.clone(), prefix.clone().unwrap_or_default());
            }
        }
        Source::None
    }

    fn extra(&mut self, mappings: &Mappings, path: &Path) -> Vec<(String, Expression)> {
        let (mut all, mut seen) = (Vec::new(), HashSet::new());
        for (at, mapping) in mappings.extra.iter().enumerate() {
            let (path, key) = (path.child("extra").index(at), mapping.key.as_str());
            let key_path = path.child("key");
            let mut errors = fairlead_kinds::Errors::new();
            domains::prefixed_path(&Cursor::new(&key_path.to_string(), key.into()), &mut errors);
            self.errors.extend(errors.listed());
            if key.to_lowercase() != key {
                self.invalid(&key_path, key, "must be lowercase");
            }
            let domain = key.split_once('/').map_or("", |(domain, _)| domain);
            let is_ours =
                |own: &str| domain.strip_suffix(own).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
            if is_ours("kubernetes.io") || is_ours("k8s.io") {
                let why = "k8s.io, kubernetes.io and their subdomains are reserved for Kubernetes use";
                self.invalid(&key_path, key, why);
            }
            let value_path = path.child("valueExpression");
            if !seen.insert(key) {
                self.errors.push(Error::duplicate(&key_path, key));
            } else if mapping.value_expression.is_empty() {
                self.errors.push(Error::required(&value_path, ""));
            } else {
                let compiled = self.claims(&mapping.value_expression, &value_path);
                all.extend(compiled.map(|expression| (key.to_owned(), expression)));
            }
        }
        all
    }

    fn claim_rules(&mut self, rules: &[ClaimRule], path: &Path, into: &mut Rules) {
        for (at, rule) in rules.iter().enumerate() {
            let (path, before) = (path.index(at), &rules[..at]);
            let ClaimRule { claim, required_value, expression, message } = rule;
            match (claim.is_empty(), expression.is_empty()) {
                (false, false) => self.invalid(&path, claim.as_str(), BOTH),
                (true, true) => self.errors.push(Error::required(&path, "claim or expression is required")),
                (false, true) => {
                    if !message.is_empty() {
                        self.invalid(
                            &path.child("message"),
                            message.as_str(),
                            "may not be specified when claim is set",
                        );
                    }
                    if before.iter().any(|other| other.claim == *claim) {
                        self.errors.push(Error::duplicate(&path.child("claim"), claim.as_str()));
                    }
                    into.required.push((claim.clone(), required_value.clone()));
                }
                (true, false) => {
                    if !required_value.is_empty() {
                        let (path, why) = (path.child("requiredValue"), "may not be specified when expression is set");
                        self.invalid(&path, required_value.as_str(), why);
                    }
                    let is_new = before.iter().all(|other| other.expression != *expression);
                    into.claims.extend(self.condition(0, expression, message, &path, is_new));
                }
            }
        }
    }

    fn user_rules(&mut self, rules: &[UserRule], path: &Path) -> Vec<Condition> {
        let mut all = Vec::new();
        for (at, UserRule { expression, message }) in rules.iter().enumerate() {
            let path = path.index(at);
            if expression.is_empty() {
                self.errors.push(Error::required(&path.child("expression"), ""));
                continue;
            }
            let is_new = rules[..at].iter().all(|other| other.expression != *expression);
            all.extend(self.condition(1, expression, message, &path, is_new));
        }
        all
    }

    fn condition(&mut self, env: usize, text: &str, message: &str, path: &Path, is_new: bool) -> Option<Condition> {
        let path = path.child("expression");
        if !is_new {
            self.errors.push(Error::duplicate(&path, text));
            return None;
        }
        let expression = self.compiled(&ENVIRONMENTS[env], text, &path, true)?;
        Some(Condition { expression, message: message.to_owned() })
    }
}

impl Rules {
    /// Out of what a file says at `path`; all that is wrong with it joins `errors`, and then the rules are of no use. `own`
    /// issuers are nobody else's.
    pub(crate) fn new(jwt: &Jwt, path: &Path, own: &[String], errors: &mut Vec<Error>) -> Rules {
        let mut checker = Checker { errors };
        let mut rules = Rules { issuer: jwt.issuer.clone(), ..Rules::default() };
        checker.issuer(&jwt.issuer, own, &path.child("issuer"));
        checker.claim_rules(&jwt.claim_validation_rules, &path.child("claimValidationRules"), &mut rules);
        let (mappings, at) = (&jwt.claim_mappings, path.child("claimMappings"));
        rules.username = checker.source(&mappings.username, &at.child("username"), (true, true));
        rules.groups = checker.source(&mappings.groups, &at.child("groups"), (false, true));
        rules.uid = checker.source(&mappings.uid, &at.child("uid"), (false, false));
        rules.extra = checker.extra(mappings, &at);
        if rules.reads_unverified_email() {
            let why = "claims.email_verified must be used in claimMappings.username.expression or \
                       claimMappings.extra[*].valueExpression or claimValidationRules[*].expression when claims.email is used in \
                       claimMappings.username.expression";
            let path = at.child("username").child("expression");
            checker.invalid(&path, mappings.username.expression.as_str(), why);
        }
        rules.user = checker.user_rules(&jwt.user_validation_rules, &path.child("userValidationRules"));
        rules
    }

    /// Whether the name comes from an address that nobody has to have proved.
    fn reads_unverified_email(&self) -> bool {
        let Source::Expression(username) = &self.username else { return false };
        let others = self.extra.iter().map(|(_, expression)| expression);
        let mut all = others.chain(self.claims.iter().map(|rule| &rule.expression)).chain([username]);
        username.program.reads("claims", "email")
            && !all.any(|expression| expression.program.reads("claims", "email_verified"))
    }
}
