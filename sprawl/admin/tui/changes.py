"""The steps of every change: ask for input, compute the plan, confirm it, and apply it."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from textual.app import App

from sprawl.admin.output import visible
from sprawl.admin.tui.connection import TuiConnection
from sprawl.admin.tui.dialogs import FormDialog, PlanDialog, Question
from sprawl.admin.tui.listing import Row
from sprawl.admin.tui.view import Change, ClusterAccess, Form, Plan
from sprawl.operations.errors import ClusterRefusedError


async def carry_out(app: App[None], connection: TuiConnection, change: Change | Form, row: Row) -> bool:
    """Returns True if the cluster was changed. Must run in a Textual worker."""
    try:
        if isinstance(change, Form):
            plan = await _plan_from_form(app, connection, change, row)
        else:
            plan = await _plan_from_question(app, connection, change, row)
        if plan is None or not await app.push_screen_wait(PlanDialog(plan)):
            return False
        await connection.ask(plan.do)
    except (ClusterRefusedError, ValueError) as problem:
        app.notify(str(problem), title=change.label.capitalize(), severity="error", timeout=10, markup=False)
        return False
    app.notify(visible(plan.done), markup=False)
    return True


async def _plan_from_question(app: App[None], connection: TuiConnection, change: Change, row: Row) -> Plan | None:
    answer = ""
    if change.question:
        question = Question(change.label, change.question.replace("{name}", row.key), change.default(row))
        entered = await app.push_screen_wait(question)
        if not entered:
            return None
        answer = entered
    return await connection.ask(lambda access: change.plan(access, row, answer))


async def _plan_from_form(app: App[None], connection: TuiConnection, form: Form, row: Row) -> Plan | None:
    async def plan(values: dict[str, str], access: ClusterAccess) -> Plan:
        return await form.plan(access, row, {name: text.strip() for name, text in values.items()})

    entries, problem = await connection.ask(lambda access: form.entries(access, row)), ""
    while values := await app.push_screen_wait(FormDialog(form.title.replace("{name}", row.key), entries, problem)):
        entries = [replace(entry, value=values[entry.name]) for entry in entries]
        try:
            return await connection.ask(partial(plan, values))
        except (ClusterRefusedError, ValueError) as error:
            problem = str(error)
    return None
