//! Creates the jobs of one process and connects them. Each job owns its state, and holds its lock
//! only within one step. A machine gets the jobs that it needs from here when it starts, and cannot
//! reach the others.

use super::control::NodeControl;
use super::step::{Context, Step};
use crate::cluster::addresses::lookup::PeerLookup;
use crate::cluster::formation::announce::Announcer;
use crate::cluster::formation::form::{Bootstrapper, Formation};
use crate::cluster::histories::watch::{Suspects, Watch};
use crate::cluster::leadership::priority::PriorityWatch;
use crate::cluster::membership::admit::Admission;
use crate::cluster::membership::leave::{Left, leave};
use crate::cluster::membership::readmit::Removals;
use crate::cluster::membership::reaped::{MembershipWatch, ReapedList};
use crate::cluster::membership::reaper::{Announced, Reaper};
use crate::cluster::open::{Files, Opener};
use crate::cluster::recovery::claimed::ClaimChecker;
use crate::coordinator::Coordinator;
use parking_lot::Mutex;
use raft::NodeId;
use std::sync::Arc;
use std::time::Instant;

/// A machine that runs beside the node, with the name of its thread.
pub(in crate::cluster) type Background = (&'static str, Step<()>);

/// The jobs whose state outlives a single machine.
pub(crate) struct Jobs {
    pub bootstrapper: Arc<Bootstrapper>,
    pub admission: Arc<Admission>,
    pub removals: Arc<Removals>,
    pub claims: Arc<ClaimChecker>,
    pub(in crate::cluster) lookup: Arc<PeerLookup>,
    pub(in crate::cluster) reaped: Arc<ReapedList>,
    pub(in crate::cluster) suspects: Arc<Suspects>,
    announced: Arc<Mutex<Announced>>,
}

impl Jobs {
    /// The jobs of a process that starts `now`.
    pub(in crate::cluster) fn new(node: NodeId, now: Instant) -> Jobs {
        let announced = Arc::default();
        let reaped = Arc::default();
        let suspects = Arc::default();
        let removals = Arc::new(Removals::new(node, now, Arc::clone(&reaped)));
        Jobs {
            bootstrapper: Arc::new(Bootstrapper::new(now)),
            admission: Arc::new(Admission::new(Arc::clone(&announced), Arc::clone(&removals))),
            removals,
            claims: Arc::new(ClaimChecker::new(Arc::clone(&suspects))),
            lookup: Arc::default(),
            reaped,
            suspects,
            announced,
        }
    }

    pub fn opener(&self, files: Box<dyn Files>, coordinator: Arc<Coordinator>) -> Opener {
        Opener {
            files,
            coordinator,
            bootstrapper: self.bootstrapper.clone(),
            suspects: self.suspects.clone(),
        }
    }

    pub(in crate::cluster) fn reaper(&self) -> Reaper {
        Reaper::new(self.announced.clone(), self.reaped.clone())
    }

    /// The database is open. Returns the machines that run from now on.
    pub(in crate::cluster) fn attach(
        &self,
        cx: &Context,
        control: Arc<dyn NodeControl>,
        formation: &Formation,
    ) -> Vec<Background> {
        let Jobs { lookup, removals, reaped, suspects, .. } = self;
        cx.set_control(control);
        self.bootstrapper.end_bootstrap();
        let watch = Watch::start(cx, suspects.clone(), reaped.clone());
        let announcer = Announcer { lookup: lookup.clone(), removals: removals.clone() };
        let mut machines = Vec::from_iter(announcer.announce(cx, formation));
        if cx.settings.reaps() {
            machines.push(("reaper", self.reaper().check_members(cx)));
        }
        if cx.watched().is_some() {
            let membership = MembershipWatch::new(reaped.clone(), lookup.clone(), removals.clone());
            machines.push(("reaped", membership.wait(cx)));
            machines.push(("priority", PriorityWatch::default().wait(cx)));
        }
        if !cx.has_registry && cx.settings.flags.disco.is_some() {
            machines.push(("report", lookup.clone().retry_lookups(cx, true)));
        }
        machines.extend(watch.map(|watch| ("histories", watch)));
        machines
    }

    pub fn leave(&self, cx: &Context) -> Step<Left> {
        leave(cx, self.removals.clone())
    }
}
