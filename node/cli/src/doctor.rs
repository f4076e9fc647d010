//! `starling doctor` on a node's machine, whose configuration names its API and shows why it does not start.

use std::path::Path;

use starling_api::doctor::Finding;
use starling_app::{
    VERSION,
    config::{self, Sources},
    doctor::obstacles_of_service,
};
use starling_commands::{
    ClientError,
    doctor::{self, DoctorOptions, LocalNode},
    login::Login,
};

use super::host;

struct Configured(Sources);

pub(super) async fn run(mut options: DoctorOptions) -> Result<u8, ClientError> {
    if options.client.admin.is_none() && options.client.token.is_none() && options.config.is_none() {
        options.client.admin = Login::stored()?.map(|login| login.admin);
    }
    let packaged =
        Some(Path::new(config::PACKAGED_FILE)).filter(|file| options.client.admin.is_none() && file.exists());
    let sources = options.config.as_deref().or(packaged).map(host::sources);
    if options.client.admin.is_none() {
        let address = sources.as_ref().and_then(|sources| config::load_admin(sources).ok());
        options.client.admin = address.map(|address| format!("http://{address}"));
    }
    let local = sources.map(Configured);
    doctor::run(options, local.as_ref().map(|local| local as _), VERSION).await
}

impl Configured {
    /// Relative paths of the configuration begin in the directory of its service.
    fn enter(&self) -> Option<&Path> {
        self.0.file.as_deref().inspect(|file| host::enter_directory(file))
    }
}

impl LocalNode for Configured {
    fn obstacles(&self) -> Vec<Finding> {
        obstacles_of_service(&self.0, self.enter().and_then(host::open_files_max))
    }

    fn settings(&self) -> String {
        self.enter();
        config::load_outline(&self.0).lines().map(|line| line + "\n").collect()
    }
}
