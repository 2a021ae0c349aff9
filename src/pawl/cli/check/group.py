"""`pawl check`: the commands that prepare for an upgrade without changing the cluster."""

from cyclopts import App

from pawl.cli.command_list import add_subcommands

app = App(name="check", help="Find out what an upgrade will break, without changing the cluster.")
add_subcommands(app)
