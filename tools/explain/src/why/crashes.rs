//! From the error of a program or of the runtime, to the field that brings it about. Each rule needs both.

use fairlead_typed::core_v1::{ConfigMap, Node, PodSpec};

use super::containers::Subject;
use super::logs::mentions;
use super::mistakes::{self, mount_of};
use super::{Report, access, names, problem, suspect};

impl Subject<'_> {
    pub(super) fn field_behind(&self, error: &str) -> Option<Report> {
        let (cx, pod, spec) = (self.cx, self.pod, self.spec);
        let words = error.split([' ', '"', '\'', ':', ',', '(', ')', '\\']);
        let paths = || words.clone().rev().filter(|word| word.starts_with('/'));
        // A shell begins with the name of its script, so the last path is the one that failed.
        let path = paths().next().unwrap_or_default();
        let rules: [(&str, &dyn Fn() -> Option<Report>); 13] = [
            ("system:serviceaccount:", &|| access::denied(cx, pod, error)),
            ("serviceaccount/", &|| self.without_token()),
            ("read-only file system", &|| self.read_only(path)),
            ("permission denied|not permitted|eacces", &|| self.denied(error, path)),
            ("not found|no such file|exec format|illegal option", &|| {
                paths().find_map(|path| self.script(path, error))
            }),
            ("directory", &|| paths().find_map(|path| mistakes::sub_path(cx, pod, mount_of(pod, spec, path)?.0))),
            ("not found|no such file|cannot find|a directory", &|| {
                self.one_word(error).or_else(|| self.hidden(path, error))
            }),
            ("not found in $path", &|| {
                ["/bin", "/usr/bin", "/usr/local/bin"].iter().find_map(|path| self.hidden(path, error))
            }),
            ("exec format error", &|| self.architecture()),
            ("address already in use|address in use|eaddrinuse", &|| self.port_taken()),
            ("tcp://", &|| self.service_link(error)),
            ("$", &|| mistakes::variable_order(cx, pod, spec).or_else(|| self.unexpanded(error))),
            ("password|auth|access denied|token|credential", &|| mistakes::trailing_newline(cx, pod, spec)),
        ];
        let report = rules.iter().filter(|(phrases, _)| mentions(error, phrases)).find_map(|(_, rule)| rule())?;
        Some(Report { summary: format!("{}; {} fails with: {error}", report.summary, self.name()), ..report })
    }

    fn cause(&self, reason: &str, summary: String, advice: &'static str) -> Option<Report> {
        Some(problem(reason, summary).fix(self.cx.edit_pod(self.pod, advice)))
    }

    fn without_token(&self) -> Option<Report> {
        if self.spec.volume_mounts().iter().any(|mount| mount.mount_path().ends_with("/serviceaccount")) {
            return None;
        }
        let summary = "automountServiceAccountToken is false for the pod or its ServiceAccount".to_owned();
        self.cause("TokenNotMounted", summary, "set automountServiceAccountToken to true")
    }

    fn read_only(&self, path: &str) -> Option<Report> {
        let summary = match mount_of(self.pod, self.spec, path) {
            Some((mount, volume, _)) if volume.config_map().is_some() || volume.secret().is_some() => {
                format!("{} is the volume of a ConfigMap or Secret, which is always read-only", mount.mount_path())
            }
            Some((mount, volume, _)) => {
                let is_set = mount.read_only() || volume.persistent_volume_claim().is_some_and(|it| it.read_only());
                is_set.then(|| format!("{} is mounted with readOnly", mount.mount_path()))?
            }
            None => {
                let is_set = self.spec.security_context()?.read_only_root_filesystem()?;
                is_set.then(|| "securityContext.readOnlyRootFilesystem is true".to_owned())?
            }
        };
        self.cause("ReadOnly", summary, "mount a writable volume, such as an emptyDir, where it writes")
    }

    fn denied(&self, error: &str, path: &str) -> Option<Report> {
        let (own, shared) = (self.spec.security_context(), self.pod.spec().security_context());
        let mount = mount_of(self.pod, self.spec, path);
        if !mentions(error, "open|read|creat")
            && let Some(report) = mistakes::not_executable(self.cx, self.pod, self.spec, path)
        {
            return Some(report);
        }
        let user = own.and_then(|it| it.run_as_user()).or(shared.and_then(|it| it.run_as_user()));
        let Some(user) = user.filter(|user| *user != 0) else {
            let dropped = Some(own?.capabilities()?.drop()).filter(|dropped| !dropped.is_empty())?;
            return Some(suspect(
                "CapabilityDropped",
                format!("securityContext drops the capabilities {}", names(dropped)),
            ));
        };
        let (detail, advice) = match mount {
            Some((mount, volume, _)) if volume.host_path().is_some() => {
                (format!("may not use the hostPath at {}", mount.mount_path()), "run as the owner of the directory")
            }
            Some((mount, volume, _)) if shared.and_then(|it| it.fs_group()).is_none() => {
                let advice = match volume.persistent_volume_claim() {
                    Some(_) => "set securityContext.fsGroup, and let the old pod stop before the new one starts",
                    None => "set securityContext.fsGroup",
                };
                (format!("no fsGroup opens the volume at {} to it", mount.mount_path()), advice)
            }
            // An emptyDir in its place would lose the data.
            Some((_, volume, _)) if volume.persistent_volume_claim().is_some() => (
                format!(
                    "has no right to {path}; some volumes ignore fsGroup, or do while another pod has them mounted"
                ),
                "run as the owner of the files, or let the old pod stop before the new one starts",
            ),
            None if mentions(error, "bind|listen") && path.is_empty() => {
                ("may not listen on a port below 1024".to_owned(), "listen on a port above 1023")
            }
            _ if path.is_empty() || mentions(error, "exec") => return None,
            _ => (format!("has no right to {path}"), "run as the owner of the files, or mount an emptyDir there"),
        };
        self.cause("PermissionDenied", format!("the container has runAsUser {user}, and {detail}"), advice)
    }

    fn script(&self, path: &str, error: &str) -> Option<Report> {
        let (_, volume, file) = mount_of(self.pod, self.spec, path)?;
        let map = self.cx.get::<ConfigMap>(self.pod.namespace(), volume.config_map()?.name()).found()?;
        let first = map.data().get(file)?.split('\n').next()?;
        let fault = match first.strip_prefix("#!") {
            _ if first.ends_with('\r') => "has Windows line endings (CRLF)".to_owned(),
            None if mentions(error, "exec format") => "has no #! line".to_owned(),
            Some(program) if mentions(error, "exec") && self.spec.command().first() == Some(path) => {
                format!("needs the interpreter {program}, which the image lacks")
            }
            _ => return None,
        };
        let summary = format!("the script {file} of configmap/{} {fault}", map.name());
        Some(problem("ScriptInvalid", summary).fix(self.cx.edit(map, "correct the script")))
    }

    fn one_word(&self, error: &str) -> Option<Report> {
        let program = self.spec.command().first().or(self.spec.args().first()).filter(|it| error.contains(it))?;
        if program.starts_with('-') {
            let summary = format!("the flag {program} is run as the program, in place of the image's own command");
            return self.cause("CommandInvalid", summary, "begin command with the program");
        }
        let summary =
            program.contains(' ').then(|| format!("the command {program:?} is one word, which no shell splits"))?;
        self.cause("CommandInvalid", summary, "make each argument an item of the list")
    }

    fn hidden(&self, path: &str, error: &str) -> Option<Report> {
        let (mount, volume, file) = mount_of(self.pod, self.spec, path).filter(|(it, ..)| it.sub_path().is_empty())?;
        let place = format!("the volume {} is mounted as the directory {}", volume.name(), mount.mount_path());
        let advice = "correct the path, or mount single files with subPath";
        match mistakes::files(self.cx, self.pod, volume) {
            Some(files) if files.contains(&file) => None,
            Some(files) => {
                let summary = format!("{place}, has only {}, and hides what the image has there", names(files));
                self.cause("FileHidden", summary, advice)
            }
            None => mentions(error, "not found|no such file|cannot find").then(|| {
                suspect("FileHidden", format!("{place}, and hides what the image has there"))
                    .fix(self.cx.edit_pod(self.pod, advice))
            }),
        }
    }

    fn architecture(&self) -> Option<Report> {
        let node = self.cx.get::<Node>("", self.pod.spec().node_name()).found()?;
        let architecture = node.status().node_info().architecture();
        let summary =
            format!("the program is not built for the node's architecture, {architecture}, or is a script without #!");
        self.cause("ExecFormat", summary, "use an image for this architecture")
    }

    fn port_taken(&self) -> Option<Report> {
        let others = self.pod.spec().containers().iter().map(|it| it.name()).filter(|name| *name != self.spec.name());
        let summary = match self.pod.spec().host_network() {
            true => "with hostNetwork, the pod shares the node's ports".to_owned(),
            false if others.clone().next().is_none() => return None,
            false => format!("the containers of a pod share their ports, and this one also has {}", names(others)),
        };
        self.cause("PortInUse", summary, "listen on another port")
    }

    fn service_link(&self, error: &str) -> Option<Report> {
        let all = self.cx.all::<fairlead_typed::core_v1::Service>(self.pod.namespace())?;
        let service = all.into_iter().find(|it| error.contains(&format!("tcp://{}:", it.spec().cluster_ip())))?;
        if self.pod.spec().enable_service_links() == Some(false) || mentions(error, "connect|timed out") {
            return None;
        }
        let variable = service.name().to_uppercase().replace('-', "_");
        let summary = format!("enableServiceLinks sets {variable}_PORT to the URL of service/{}", service.name());
        let change = |_: &PodSpec| Some(PodSpec::default().with_enable_service_links(false));
        Some(problem("ServiceLink", summary).fix(self.cx.patch_pod(
            self.pod,
            "set enableServiceLinks to false",
            &change,
        )))
    }

    fn unexpanded(&self, error: &str) -> Option<Report> {
        let words =
            self.spec.command().iter().chain(self.spec.args()).chain(self.spec.env().iter().map(|it| it.value()));
        let mut values = words.filter(|word| !word.contains(' ')).filter_map(|word| word.rsplit('=').next());
        let word = values.find(|word| word.len() > 1 && word.contains('$') && error.contains(word))?;
        let summary = format!("{word} is passed on as it is: only $(NAME) of a variable in the spec is expanded");
        self.cause("VariableNotExpanded", summary, "define the variable, and write its name in parentheses")
    }
}
