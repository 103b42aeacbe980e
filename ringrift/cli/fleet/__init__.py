"""`ringrift fleet`: manage the machines of a cluster.

Each subcommand is imported only when it is used.
"""

from cyclopts import App

app = App(name="fleet", help="Deploy, upgrade and scale the machines of a cluster.")
app.command("ringrift.cli.fleet.deploy:deploy", name="deploy")
app.command("ringrift.cli.fleet.status:status", name="status")
app.command("ringrift.cli.fleet.upgrade:restart", name="restart")
app.command("ringrift.cli.fleet.upgrade:upgrade", name="upgrade")
app.command("ringrift.cli.fleet.upgrade:finalize", name="finalize")
app.command("ringrift.cli.fleet.watch:watch", name="watch")
app.command("ringrift.cli.fleet.teardown:stop", name="stop")
app.command("ringrift.cli.fleet.teardown:remove", name="remove")
app.command("ringrift.cli.fleet.teardown:destroy", name="destroy")
app.command("ringrift.cli.fleet.scale:scale", name="scale")
app.command("ringrift.cli.fleet.providers:providers", name="providers")
