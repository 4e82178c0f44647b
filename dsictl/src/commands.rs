// SPDX-License-Identifier: GPL-2.0-only OR Apache-2.0
//! The commands, one file each.

mod admin;
mod audit;
mod ca;
mod cluster;
mod explain;
mod join_token;
mod journal;
mod key;
mod label;
mod node;
mod phase;
pub mod policy;
mod ps;
mod run;
mod server;
mod signer;
mod status;

use crate::{
    cli::{
        Admin, Audit, Cli, Cluster, Command, Journal, Key, Label, Node, Phase, Policy, Server,
        Signer,
    },
    failure::{Exit, Failure},
    output::Output,
    session,
};

/// Runs the command that was given; the exit code says how it went.
pub fn run(mut cli: Cli, output: &Output) -> Result<Exit, Failure> {
    if let Some(key) = cli.signer_key.take() {
        session::sign_with(key);
    }
    let profile = cli.profile.as_path();
    // These end with 1 to say no, so that a failure must not.
    let answered = match &cli.command {
        Command::Policy(Policy::Can(arguments)) => policy::can(arguments, profile, output),
        Command::Policy(Policy::Test(arguments)) => policy::test(arguments, profile, output),
        Command::Policy(Policy::Diff(arguments)) => policy::diff(arguments, profile, output),
        _ => return carry_out(cli, output).map(|()| Exit::Ok),
    };
    answered.map_err(|failure| Failure::Unanswered(Box::new(failure)))
}

fn carry_out(cli: Cli, output: &Output) -> Result<(), Failure> {
    let profile = cli.profile.as_path();
    match cli.command {
        Command::Cluster(Cluster::Init(arguments)) => cluster::init(&arguments, profile, output),
        Command::Ca(command) => ca::run(command, profile, output),
        Command::Node(Node::JoinToken(arguments)) => node::join_token(&arguments, profile, output),
        Command::Node(Node::Approve(arguments)) => node::approve(&arguments, profile, output),
        Command::Node(Node::List) => node::list(profile, output),
        Command::Node(Node::SetId(arguments)) => node::set_id(&arguments, profile, output),
        Command::Node(Node::Remove(arguments)) => node::remove(&arguments, profile, output),
        Command::Node(Node::Quarantine(arguments)) => node::quarantine(&arguments, profile, output),
        Command::Node(Node::Restore(arguments)) => node::restore(&arguments, profile, output),
        Command::Server(Server::Add(arguments)) => server::add(&arguments, profile, output),
        Command::Server(Server::Ls) => server::ls(profile, output),
        Command::Server(Server::Remove(arguments)) => server::remove(&arguments, profile, output),
        Command::Server(Server::Backup(arguments)) => server::backup(&arguments, profile, output),
        Command::Admin(Admin::Add(arguments)) => admin::add(&arguments, profile, output),
        Command::Admin(Admin::Join(arguments)) => admin::join(&arguments, profile, output),
        Command::Admin(Admin::Ls) => admin::ls(profile, output),
        Command::Admin(Admin::Set(arguments)) => admin::set(&arguments, profile, output),
        Command::Admin(Admin::Remove(arguments)) => admin::remove(&arguments, profile, output),
        Command::Phase(Phase::Set(arguments)) => phase::set(&arguments, profile, output),
        Command::Phase(Phase::Show) => phase::show(profile, output),
        Command::Key(Key::Rotate(arguments)) => key::rotate(&arguments, profile, output),
        Command::Signer(Signer::List) => signer::list(profile, output),
        Command::Signer(Signer::Create(arguments)) => signer::create(&arguments, profile, output),
        Command::Signer(Signer::Add(arguments)) => signer::add(&arguments, profile, output),
        Command::Signer(Signer::Revoke(arguments)) => signer::revoke(&arguments, profile, output),
        Command::Signer(Signer::Require(arguments)) => signer::require(&arguments, profile, output),
        Command::Signer(Signer::Rotate(arguments)) => signer::rotate(&arguments, profile, output),
        Command::Signer(Signer::Sign(arguments)) => signer::agree(&arguments, profile, output),
        Command::Label(Label::Set(arguments)) => label::set(&arguments, output),
        Command::Label(Label::Get(arguments)) => label::get(&arguments, output),
        Command::Label(Label::Ls(arguments)) => label::ls(&arguments, output),
        Command::Label(Label::Rm(arguments)) => label::rm(&arguments, output),
        Command::Policy(Policy::Validate(arguments)) => policy::validate(&arguments, output),
        Command::Policy(Policy::Compile(arguments)) => policy::compile(&arguments, profile, output),
        Command::Policy(Policy::Apply(arguments)) => policy::apply(&arguments, profile, output),
        Command::Policy(Policy::Sign(arguments)) => policy::sign(&arguments, profile, output),
        Command::Policy(Policy::Confirm(arguments) | Policy::Promote(arguments)) => {
            policy::confirm(&arguments, profile, output)
        }
        Command::Policy(Policy::Abandon(arguments)) => policy::abandon(&arguments, profile, output),
        Command::Policy(Policy::Rollback(arguments)) => {
            policy::rollback(&arguments, profile, output)
        }
        Command::Policy(Policy::Show(arguments)) => policy::show(&arguments, profile, output),
        Command::Policy(Policy::Learn(arguments)) => policy::learn(&arguments, profile, output),
        // Answered above.
        Command::Policy(Policy::Can(_) | Policy::Test(_) | Policy::Diff(_)) => Ok(()),
        Command::Policy(Policy::Infer(arguments)) => policy::infer(&arguments, output),
        Command::Policy(Policy::History) => policy::history(profile, output),
        Command::Run(arguments) => run::run(&arguments),
        Command::Audit(Audit::Tail(arguments)) => audit::tail(&arguments, profile, output),
        Command::Journal(Journal::Ls(arguments)) => journal::ls(&arguments, profile, output),
        Command::Journal(Journal::Verify(arguments)) => {
            journal::verify(&arguments, profile, output)
        }
        Command::Explain(arguments) => explain::explain(&arguments, profile, output),
        Command::Status(arguments) if arguments.local => status::local(output),
        Command::Status(_) => status::cluster(profile, output),
        Command::Ps(arguments) => ps::ps(&arguments, output),
        Command::Manual(manual) => {
            manual
                .write::<Cli>("dsictl")
                .map_err(|source| Failure::System {
                    action: "writing the man pages and completions",
                    source,
                })
        }
    }
}
