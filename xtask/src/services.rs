//! `cargo xtask services`: manages servers that keep running in the background, for running single tests.

use std::process::Command;

use relaybus_servers::{SERVICES, Service, variable};

use crate::Outcome;

/// Applies an action to the named servers, or to all. A failure on one server does not skip the others.
pub(crate) fn run(action: &str, names: &[&str]) -> Outcome {
    let act: fn(&Service) -> Outcome = match action {
        "up" => up,
        "down" => down,
        "status" => status,
        // Internal: the background process that `up` starts to keep a server running.
        "hold" => |service| Ok(service.hold().map(|()| String::new())?),
        other => {
            return Err(
                format!("unknown action `{other}`: expected `up`, `down` or `status`").into(),
            );
        }
    };
    let known: Vec<&str> = SERVICES.iter().map(|service| service.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!("unknown server `{name}`: expected {}", known.join(", ")).into());
    }
    // If installing the system libraries fails, only warn, because the servers do not need them.
    if action == "up"
        && let Err(error) = install_libraries()
    {
        println!("warning: `--all-features` will not build: {error}");
    }
    let mut failed = Vec::new();
    for service in SERVICES
        .iter()
        .filter(|service| names.is_empty() || names.contains(&service.name))
    {
        match act(service) {
            Ok(note) => println!("{:<9} {note}", service.name),
            Err(error) => failed.push(format!("{}: {error}", service.name)),
        }
    }
    if failed.is_empty() {
        Ok(String::new())
    } else {
        Err(failed.join("\n").into())
    }
}

/// Installs the system libraries that a build with all features needs.
pub(crate) fn install_libraries() -> Outcome {
    relaybus_servers::kafka::install_curl_headers()?;
    relaybus_servers::postgres::install_client_library().map(|()| String::new())
}

fn up(service: &Service) -> Outcome {
    if given(service).is_none() {
        service.up(Command::new(std::env::current_exe()?).args([
            "services",
            "hold",
            service.name,
        ]))?;
    }
    status(service)
}

fn down(service: &Service) -> Outcome {
    let note = if service.down()? {
        "stopped"
    } else {
        "nothing was started"
    };
    Ok(note.to_owned())
}

fn status(service: &Service) -> Outcome {
    let running = service
        .status()?
        .map(|address| format!("running: {}={address}", service.variable));
    Ok(given(service)
        .or(running)
        .unwrap_or_else(|| "not running".to_owned()))
}

/// Prints which servers are set by environment variables.
pub(crate) fn announce() {
    for service in SERVICES {
        if let Some(note) = given(service) {
            println!("{:<9} {note}", service.name);
        }
    }
}

/// The status message for a server that an environment variable sets. It omits the address, which may contain a
/// password.
fn given(service: &Service) -> Option<String> {
    variable(service.variable)
        .map(|_| format!("{} is set: tests use that server", service.variable))
}

#[cfg(test)]
mod tests {
    use super::{SERVICES, Service, run, up};

    #[test]
    fn a_server_from_the_environment_is_used_without_printing_its_address() {
        let service = Service {
            variable: "PATH",
            ..SERVICES[0]
        };
        assert_eq!(up(&service).unwrap(), "PATH is set: tests use that server");
    }

    #[test]
    fn an_unknown_action_or_server_is_rejected() {
        let said = |action, names| run(action, names).unwrap_err().to_string();
        assert!(said("restart", &[]).starts_with("unknown action `restart`"));
        assert!(said("up", &["redis"]).starts_with("unknown server `redis`"));
    }

    #[test]
    fn the_compose_file_lists_every_service_and_its_variable() {
        let compose = include_str!("../../compose.yaml");
        for Service { name, variable, .. } in SERVICES {
            assert!(compose.contains(&format!("\n  {name}:\n")), "{name}");
            assert!(compose.contains(variable), "{variable}");
        }
    }
}
