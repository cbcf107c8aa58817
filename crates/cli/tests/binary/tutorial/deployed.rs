//! The tutorial's program runs with the variables of each deployment file.
//!
//! Only what the platform provides is replaced: host names become ports of this machine, and volumes become folders. An address or a
//! path that the file does not provide fails the test.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use testkit::Signal;

use crate::doctor::codes;
use crate::guide::{deployed_lines, read, variables};
use crate::metrics::answer;
use crate::support::{Node, Place, eventually};

type Variables = BTreeMap<String, String>;

#[tokio::test]
async fn the_image_alone_keeps_a_store_on_its_volume() {
    let image = read("docs/deploy/app/Dockerfile");
    let mut platform = Platform::new();
    let volume = values(&image, "VOLUME ")[0];
    platform.add("localhost", variables(&image), vec![(volume.to_owned(), "data".to_owned())]);
    for total in 1..=2 {
        let node = platform.start(0, None);
        until_ready(&node).await;
        assert_eq!(add(&node).await, total);
        stop(node).await;
    }
}

#[tier::slow]
#[tokio::test]
async fn compose_runs_a_store_through_a_rolling_deploy() {
    let image = read("docs/deploy/app/Dockerfile");
    let file = read("docs/deploy/app/compose.yaml");
    let user = values(&image, "USER ")[0].replace(':', " -g ");
    let writable = values(&image, &format!("&& install -d -o {user} "))[0];
    let mut platform = Platform::new();
    for host in ["ash", "birch", "cedar"] {
        let service = section(&file, &format!("  {host}:"));
        assert_eq!(values(&service, "<<: "), ["*node", "*environment"]);
        let mut mounts = Vec::new();
        for mount in serde_json::from_str::<Vec<&str>>(values(&service, "volumes: ")[0]).unwrap() {
            let (volume, path) = mount.split_once(':').unwrap();
            assert!(writable.split(' ').any(|folder| folder == path), "the user cannot write to {path}");
            mounts.push((path.to_owned(), volume.to_owned()));
        }
        let shared = section(&file, "x-environment:");
        platform.add(host, variables(&format!("{image}{shared}{service}")), mounts);
    }
    let mut nodes = platform.found_store().await;

    let health_check = deployed_lines(&file).remove(0);
    let health_check = Vec::from_iter(health_check.iter().map(String::as_str));
    let next_build = platform.next_build().await;
    for (nth, total) in [(2, 4), (1, 5), (0, 6)] {
        let node = nodes.remove(nth);
        node.data(&["ok-to-stop", &node.id, "--wait"]).await;
        stop(node).await;
        assert_eq!(add(&nodes[0]).await, total);
        nodes.insert(nth, platform.start(nth, Some(&next_build)));
        eventually("it is healthy", async || nodes[nth].run(&health_check).await.success).await;
        if nth == 2 {
            eventually("doctor shows both builds", async || {
                let report = nodes[0].run(&["doctor"]).await;
                report.success
                    && codes(&report.document()).contains(&"builds")
                    && report.out.contains(": ash and birch")
            })
            .await;
        }
    }
    until_doctor_passes(&nodes[0]).await;
}

#[tier::slow]
#[tokio::test]
async fn the_manifest_runs_a_store_that_passes_its_probes() {
    let image = read("docs/deploy/app/Dockerfile");
    let file = read("docs/deploy/app/kubernetes.yaml").replace("$(NAMESPACE)", "default");
    let object = |kind| file.split("---\n").find(|text| values(text, "kind: ") == [kind]).unwrap();
    let name = |kind| values(object(kind), "name: ")[0];
    let service = name("Service");
    assert_eq!(values(&file, "serviceName: "), [service]);
    assert_eq!(values(&file, "fieldPath: "), ["metadata.name", "metadata.namespace"]);
    assert_eq!(values(&file, "claimName: "), [name("PersistentVolumeClaim")]);
    let mounted = section(&file, "          volumeMounts:");
    let claims_of_pod = section(&file, "  volumeClaimTemplates:");

    let mut platform = Platform::new();
    for nth in 0..values(&file, "replicas: ")[0].parse::<u8>().unwrap() {
        let pod = format!("{}-{nth}", name("StatefulSet"));
        let mut set = variables(&format!("{image}{file}").replace("$(CLUSTERLUCK_ID)", &pod));
        set.insert("CLUSTERLUCK_ID".to_owned(), pod.clone());
        let mut mounts = Vec::new();
        for (volume, path) in values(&mounted, "- name: ").into_iter().zip(values(&mounted, "mountPath: ")) {
            let owner = if values(&claims_of_pod, "name: ").contains(&volume) { &pod } else { "shared" };
            mounts.push((path.to_owned(), format!("{volume}-{owner}")));
        }
        platform.add(&format!("{pod}.{service}.default.svc"), set, mounts);
    }
    let _nodes = platform.found_store().await;
    for machine in &platform.machines {
        let address = machine.address(values(&file, "containerPort: ")[1]);
        for probe in values(&file, "path: ") {
            eventually(probe, async || {
                answer(&address, &format!("GET {probe}")).await.starts_with("HTTP/1.1 200")
            })
            .await;
        }
    }
}

#[test]
fn the_manifests_send_requests_only_to_ready_pods_and_use_no_public_name() {
    let nodes = read("docs/deploy/app/kubernetes.yaml");
    let service = nodes.split("---\n").find(|text| text.contains("targetPort: http")).unwrap();
    assert!(!service.contains("publishNotReadyAddresses"));
    let of_node = variables(&nodes);
    let of_worker = variables(&read("docs/deploy/app/workers.yaml"));
    for addresses in
        [&of_node["CLUSTERLUCK_ADVERTISE"], &of_node["CLUSTERLUCK_MEET"], &of_worker["CLUSTERLUCK_MEET"]]
    {
        assert!(
            addresses.split(',').all(|address| address.ends_with("app.$(NAMESPACE).svc:7022")),
            "{addresses}"
        );
    }
}

/// The children of a killed process pass to process 1. An app's nodes may run tasks too.
#[test]
fn no_container_has_a_worker_as_its_first_process() {
    for path in ["docs/deploy/app/Dockerfile", "crates/cli/template/Dockerfile.in"] {
        let file = read(path);
        let (_, image) = file.rsplit_once("\nFROM ").unwrap();
        assert!(image.contains("--no-install-recommends tini "), "{path}");
        assert_eq!(values(image, "ENTRYPOINT "), [r#"["tini", "-s", "--"]"#], "{path}");
    }
    for path in ["docs/deploy/app/kubernetes.yaml", "docs/deploy/app/workers.yaml"] {
        let pod = section(&read(path), "    spec:");
        assert_eq!(values(&pod, "shareProcessNamespace: "), ["true"], "{path}");
    }
    let compose = read("docs/deploy/app/compose.yaml");
    for service in ["x-node:", "  worker:"] {
        assert_eq!(values(&section(&compose, service), "init: "), ["true"], "{service}");
    }
}

#[tokio::test]
async fn the_unit_runs_a_store_on_the_mounts_that_it_waits_for() {
    let unit = read("docs/deploy/clusterluck.service") + &read("docs/deploy/app.conf");
    let state = format!("/var/lib/{}", values(&unit, "StateDirectory=")[0]);
    let backup = values(&unit, "ReadWritePaths=-")[0];
    assert_eq!(values(&unit, "RequiresMountsFor="), [&state]);
    let backup_mount = format!("{}.mount", backup[1..].replace('/', "-"));
    for (dependency, is_wanted) in
        [("Wants=", true), ("After=", true), ("Requires=", false), ("BindsTo=", false)]
    {
        assert_eq!(values(&unit, dependency).contains(&backup_mount.as_str()), is_wanted, "{dependency}");
    }
    assert!(read("docs/deploy/sysusers.conf").contains(&format!("u {} 7022 ", values(&unit, "User=")[0])));

    let mut platform = Platform::new();
    for (id, host) in [("ash", "10.0.0.11"), ("birch", "10.0.0.12"), ("cedar", "10.0.0.13")] {
        let own = format!("CLUSTERLUCK_ID={id}\nCLUSTERLUCK_LISTEN={host}:7022\nCLUSTERLUCK_ZONE={id}");
        let set = variables(&format!("{unit}{}{own}", read("docs/deploy/node.env")));
        platform.add(
            host,
            set,
            vec![(state.clone(), id.to_owned()), (backup.to_owned(), "backup".to_owned())],
        );
    }
    platform.found_store().await;
}

/// Stands in for Docker, Kubernetes or three machines.
struct Platform {
    place: Place,
    machines: Vec<Machine>,
}

struct Machine {
    host: String,
    variables: Variables,
    /// Each writable path, with the name of its volume.
    mounts: Vec<(String, String)>,
    /// The free port that stands for each port of the files.
    ports: BTreeMap<&'static str, String>,
}

impl Machine {
    fn address(&self, port: &str) -> String {
        format!("127.0.0.1:{}", self.ports[port])
    }
}

impl Platform {
    fn new() -> Self {
        Self { place: Place::new(), machines: Vec::new() }
    }

    fn add(&mut self, host: &str, variables: Variables, mounts: Vec<(String, String)>) {
        for (_, volume) in &mounts {
            std::fs::create_dir_all(self.place.path().join(volume)).unwrap();
        }
        let ports = ["7022", "9122"].map(|port| (port, self.place.reserve_port())).into();
        self.machines.push(Machine { host: host.to_owned(), variables, mounts, ports });
    }

    /// Starts all nodes, and checks that they have one store and one archive.
    async fn found_store(&self) -> Vec<Node<'_>> {
        // The guide has this step for each platform.
        let first = &self.machines[0];
        std::fs::create_dir_all(self.folder(first, &first.variables["CLUSTERLUCK_ARCHIVE"])).unwrap();
        let nodes = Vec::from_iter((0..self.machines.len()).map(|nth| self.start(nth, None)));
        for (total, node) in (1..).zip(&nodes) {
            until_ready(node).await;
            assert_eq!(add(node).await, total);
        }
        for machine in &self.machines {
            assert!(machine.variables.contains_key("CLUSTERLUCK_LISTEN"), "others cannot reach the default");
            let archive = self.folder(machine, &machine.variables["CLUSTERLUCK_ARCHIVE"]);
            let verify = ["durable", "archive", &archive, "--verify"];
            eventually("the archive is complete", async || self.place.run(&verify).await.success).await;
        }
        until_doctor_passes(&nodes[0]).await;
        nodes
    }

    fn start(&self, nth: usize, build: Option<&Path>) -> Node<'_> {
        let machine = &self.machines[nth];
        let mut program = testkit::this_test("tutorial::the_counters_survive_the_loss_of_a_node");
        if let Some(build) = build {
            program[0] = build.into();
        }
        let mut command = self.place.command(&program);
        // In place of the default port, and of the cookie in the user's home.
        if self.machines.len() == 1 {
            command.env("CLUSTERLUCK_LISTEN", machine.address("7022"));
            command.env("CLUSTERLUCK_COOKIE_FILE", self.place.cookie());
        }
        for (name, value) in &machine.variables {
            let value = match name.trim_start_matches("CLUSTERLUCK_") {
                "COOKIE" => std::fs::read_to_string(self.place.cookie()).unwrap(),
                "COOKIE_FILE" => self.place.cookie().display().to_string(),
                "DATA_DIR" | "ARCHIVE" => self.folder(machine, value),
                "LISTEN" | "METRICS_LISTEN" => self.resolve(&value.replace("0.0.0.0", &machine.host)),
                "ADVERTISE" | "MEET" => self.resolve(value),
                _ => value.clone(),
            };
            command.env(name, value);
        }
        let id = machine.variables.get("CLUSTERLUCK_ID").map_or("local", String::as_str);
        self.place.spawn(id, &machine.ports["7022"], command)
    }

    /// The name of a headless service stands for all its pods.
    fn resolve(&self, addresses: &str) -> String {
        let mut resolved = Vec::new();
        for address in addresses.split(',') {
            let (host, port) = address.trim_start_matches("dns:").split_once(':').unwrap();
            let is_named =
                |machine: &&Machine| machine.host == host || machine.host.ends_with(&format!(".{host}"));
            let named = Vec::from_iter(self.machines.iter().filter(is_named));
            assert!(!named.is_empty(), "no machine is called {host}");
            resolved.extend(named.iter().map(|machine| machine.address(port)));
        }
        resolved.join(",")
    }

    fn folder(&self, machine: &Machine, path: &str) -> String {
        let folder = machine.mounts.iter().find_map(|(mount, volume)| {
            Some(self.place.path().join(volume).join(Path::new(path).strip_prefix(mount).ok()?))
        });
        folder.unwrap_or_else(|| panic!("{path} is on no volume")).display().to_string()
    }

    /// The same program in a file with another hash. A shell writes it: a child of another test could inherit our descriptor, and
    /// a file that is open for writing cannot be executed.
    async fn next_build(&self) -> PathBuf {
        let path = self.place.path().join("next-build");
        let mut copy = self.place.command(&["sh", "-c", r#"cp "$0" "$1" && echo >>"$1""#]);
        assert!(copy.arg(std::env::current_exe().unwrap()).arg(&path).status().await.unwrap().success());
        path
    }
}

async fn until_ready(node: &Node<'_>) {
    eventually(&format!("{} is ready", node.id), async || node.run(&["ping", "--ready"]).await.success).await;
}

async fn until_doctor_passes(node: &Node<'_>) {
    eventually("doctor finds nothing", async || node.run(&["doctor", "--strict"]).await.success).await;
}

async fn add(node: &Node<'_>) -> u64 {
    node.data(&["call", "counters", "add", "1", "--key", "ada", "--timeout", "60s"]).await.as_u64().unwrap()
}

async fn stop(node: Node<'_>) {
    node.signal(Signal::TERM);
    let (is_graceful, log) = node.ended().await;
    assert!(is_graceful, "{log}");
}

/// The rest of each line that begins with `key`.
fn values<'a>(text: &'a str, key: &str) -> Vec<&'a str> {
    text.lines().filter_map(|line| line.trim().strip_prefix(key)).collect()
}

/// The lines of YAML below the first `heading`, which includes its indentation.
fn section(text: &str, heading: &str) -> String {
    let indentation = |line: &str| line.len() - line.trim_start().len();
    let below = text.split_inclusive('\n').skip_while(|line| !line.starts_with(heading)).skip(1);
    below.take_while(|line| indentation(line) > indentation(heading)).collect()
}
