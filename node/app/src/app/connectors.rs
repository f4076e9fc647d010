//! Lets connectors in at the HTTPS listeners, and lets the services' origins use them.

use std::sync::Arc;

use starling_connector::{Hub, PROTOCOL, Parts};
use starling_front::Front;

use super::core::{Core, ReadView};

pub(super) fn start(core: &Core, view: &ReadView, front: &mut Front) -> Hub {
    let hub = Hub::start(Parts {
        identity: Arc::clone(&core.identity),
        records: core.records.clone(),
        view: Arc::clone(view),
        public: core.public.subscribe(),
        tasks: core.tasks.clone(),
        stop: core.stop.child_token(),
        stream_tasks: core.response_tasks.clone(),
        stop_streams: core.stop_responses.child_token(),
    });
    core.edge.current_services().connectors.install(hub.opener());
    let accepting = hub.clone();
    front.divert(PROTOCOL, Arc::new(move |begun, from| accepting.accept(begun, from)));
    hub
}
