//! The declarations of an app in any order, and their check before anything starts.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};

use durable::{Service, SpawnError};
use genserver::Resources;

use crate::start_error::StartError;

/// What is declared and its name, such as `("server", "products")`.
pub(super) type Label = (&'static str, &'static str);

#[derive(Default)]
pub(super) struct Declarations {
    items: Vec<Declaration>,
    extensions: Vec<Extension>,
    /// Those whose labels are unique only within their owners.
    dependents: Vec<Declaration>,
}

pub(super) struct Declaration {
    pub(super) label: Label,
    pub(super) settings: AnySettings,
    check: Box<Check>,
    declare: Box<Declare>,
}

/// A part of another declaration: an index of a server, or a signal of a workflow.
struct Extension {
    owner: Label,
    label: Label,
    /// `None` if the settings have another type.
    extend: Box<dyn FnOnce(AnySettings) -> Option<AnySettings> + Send>,
}

pub(super) type AnySettings = Box<dyn Any + Send>;
type Check = dyn Fn(&AnySettings) -> Result<(), SpawnError> + Send;
type Declare = dyn FnOnce(AnySettings, &Service, &Resources) -> Result<(), SpawnError> + Send;

impl Declarations {
    pub(super) fn add<T: Any + Send>(
        &mut self,
        label: Label,
        settings: T,
        check: impl Fn(&T) -> Result<(), SpawnError> + Send + 'static,
        declare: impl FnOnce(T, &Service, &Resources) -> Result<(), SpawnError> + Send + 'static,
    ) {
        self.items.push(Declaration::new(label, settings, check, declare));
    }

    /// Like [`add`](Self::add), for something that needs another declaration and leaves that as it is.
    pub(super) fn add_beside<T: Any + Send>(
        &mut self,
        owner: Label,
        label: Label,
        settings: T,
        check: impl Fn(&T) -> Result<(), SpawnError> + Send + 'static,
        declare: impl FnOnce(T, &Service, &Resources) -> Result<(), SpawnError> + Send + 'static,
    ) {
        self.extend_any(owner, label, Some);
        self.dependents.push(Declaration::new(label, settings, check, declare));
    }

    pub(super) fn extend<T: Any + Send>(
        &mut self,
        owner: Label,
        label: Label,
        extend: impl FnOnce(T) -> T + Send + 'static,
    ) {
        let extend =
            |settings: AnySettings| Some(Box::new(extend(*settings.downcast().ok()?)) as AnySettings);
        self.extend_any(owner, label, extend);
    }

    pub(super) fn extend_any(
        &mut self,
        owner: Label,
        label: Label,
        extend: impl FnOnce(AnySettings) -> Option<AnySettings> + Send + 'static,
    ) {
        self.extensions.push(Extension { owner, label, extend: Box::new(extend) });
    }

    /// The names of all declarations of one sort, such as `task`.
    #[cfg(all(feature = "sim", feature = "workflow"))]
    pub(super) fn names(&self, sort: &str) -> Vec<&'static str> {
        self.items.iter().filter(|item| item.label.0 == sort).map(|item| item.label.1).collect()
    }

    /// The error names the first mistake.
    pub(super) fn check(self) -> Result<Vec<Declaration>, StartError> {
        let declarations = self.assemble().map_err(|reason| StartError::Declaration { reason })?;
        for Declaration { settings, check, .. } in &declarations {
            check(settings)?;
        }
        Ok(declarations)
    }

    /// Puts each extension into its owner.
    fn assemble(self) -> Result<Vec<Declaration>, String> {
        let shown = |(sort, name): Label| format!("the {sort} `{name}`");
        let mut items = BTreeMap::new();
        for item in self.items {
            let label = item.label;
            if items.insert(label, item).is_some() {
                return Err(format!("{} is declared twice", shown(label)));
            }
        }
        #[cfg(feature = "workflow")]
        for &(sort, name) in items.keys() {
            if let Some(flow) = name.strip_prefix(workflow::KIND_PREFIX)
                && sort == "server"
                && items.contains_key(&("workflow", flow))
            {
                return Err(format!("the workflow `{flow}` is stored under the name of the server `{name}`"));
            }
        }
        let mut seen = BTreeSet::new();
        for Extension { owner, label, extend } in self.extensions {
            if !seen.insert((owner, label)) {
                return Err(format!("{} of {} is declared twice", shown(label), shown(owner)));
            }
            let mistake = |problem| format!("{} belongs to {}, which {problem}", shown(label), shown(owner));
            let mut item = items.remove(&owner).ok_or_else(|| mistake("is not declared"))?;
            item.settings = extend(item.settings).ok_or_else(|| mistake("is declared with another type"))?;
            items.insert(owner, item);
        }
        Ok(self.dependents.into_iter().chain(items.into_values()).collect())
    }
}

impl Declaration {
    fn new<T: Any + Send>(
        label: Label,
        settings: T,
        check: impl Fn(&T) -> Result<(), SpawnError> + Send + 'static,
        declare: impl FnOnce(T, &Service, &Resources) -> Result<(), SpawnError> + Send + 'static,
    ) -> Self {
        let check: Box<Check> =
            Box::new(move |settings| check(settings.downcast_ref().expect("extensions keep the type")));
        let declare: Box<Declare> = Box::new(|settings, node, resources| {
            declare(*settings.downcast().expect("extensions keep the type"), node, resources)
        });
        Self { label, settings: Box::new(settings), check, declare }
    }

    pub(super) fn apply(self, node: &Service, resources: &Resources) -> Result<(), SpawnError> {
        (self.declare)(self.settings, node, resources)
    }
}
