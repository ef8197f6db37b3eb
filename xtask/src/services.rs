//! `cargo xtask services`: servers that stay, for those who run single tests.

use std::process::Command;

use relaybus_servers::{SERVICES, Service, variable};

use crate::Outcome;

/// Does one action for the services of these names, or for all.
///
/// # Errors
///
/// When the action or a name is unknown, or the action failed for a service (the others are done first).
pub(crate) fn run(action: &str, names: &[&str]) -> Outcome {
    let act: fn(&Service) -> Outcome = match action {
        "up" => up,
        "down" => down,
        "status" => status,
        // What `up` leaves running.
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
    // The servers are useful without the libraries, so they start anyway.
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

/// Installs what the build with all features links to.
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

/// Tells which servers the tests are going to use.
pub(crate) fn announce() {
    for service in SERVICES {
        if let Some(note) = given(service) {
            println!("{:<9} {note}", service.name);
        }
    }
}

/// The note for a server that the environment names. The address is not shown: it may
/// hold a password.
fn given(service: &Service) -> Option<String> {
    variable(service.variable)
        .map(|_| format!("{} is set: tests use that server", service.variable))
}

#[cfg(test)]
mod tests {
    use super::{SERVICES, Service, run, up};

    #[test]
    fn a_variable_wins_over_everything_and_is_not_shown() {
        let service = Service {
            variable: "PATH",
            ..SERVICES[0]
        };
        assert_eq!(up(&service).unwrap(), "PATH is set: tests use that server");
    }

    #[test]
    fn an_unknown_action_or_server_is_refused() {
        let said = |action, names| run(action, names).unwrap_err().to_string();
        assert!(said("restart", &[]).starts_with("unknown action `restart`"));
        assert!(said("up", &["redis"]).starts_with("unknown server `redis`"));
    }

    #[test]
    fn the_compose_file_has_every_service_and_tells_its_variable() {
        let compose = include_str!("../../compose.yaml");
        for Service { name, variable, .. } in SERVICES {
            assert!(compose.contains(&format!("\n  {name}:\n")), "{name}");
            assert!(compose.contains(variable), "{variable}");
        }
    }
}
