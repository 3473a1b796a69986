"""One user's backlog of long requests does not starve other users, and every exit frees the budget."""

from types import SimpleNamespace

from sprawl.base.security.access import Principal
from sprawl.broker.quotas.long_requests import BYTES_PER_REQUEST, DeadlineExceeded, LongRequestBudget, WorkKind
from sprawl.cluster.calls.node_calls import CallUser
from sprawl_protocol.errors import ApiError, ErrorCode
from tests.scenarios.progress.traffic import check_progress

STEP_SECONDS = 1.0
DEADLINE_SECONDS = 12 * STEP_SECONDS
LIGHT_USERS = 3


def test_light_users_meet_their_deadline_beside_users_with_a_backlog():
    async def story(traffic):
        rng = traffic.rng
        budget = LongRequestBudget(1, SimpleNamespace(in_long_request_thread=lambda _: traffic.work(STEP_SECONDS)))
        kind = rng.choice([WorkKind.SQL, WorkKind.ERASURE, WorkKind.VERIFICATION])

        async def serve(name, body_bytes=0, queue_seconds=None):
            user = CallUser(Principal("User", name))
            arrival = traffic.now
            async with budget.admit(user, DEADLINE_SECONDS, body_bytes), budget.slot(kind, user, queue_seconds):
                traffic.record_wait(arrival)
                await budget.in_thread(user, lambda: None)
                await traffic.work(STEP_SECONDS)

        async def request(client):
            if client < LIGHT_USERS:
                await serve(f"light-{client}")
                return

            body_bytes = 2000 * BYTES_PER_REQUEST if rng.random() < 0.1 else 0
            arrival = traffic.now
            try:
                await serve(f"heavy-{client % 3}", body_bytes, rng.choice([STEP_SECONDS, None]))
            except DeadlineExceeded:
                traffic.reached["deadline"] += 1
            except ApiError as error:
                if error.code is not ErrorCode.THROTTLING_QUOTA_EXCEEDED:
                    raise
                traffic.reached["queue timeout" if traffic.now - arrival > STEP_SECONDS / 2 else "rejection"] += 1

        # A step that is running at the deadline keeps its thread until it ends.
        await traffic.run(request, clients=30, seconds=30, gap=STEP_SECONDS, bound=DEADLINE_SECONDS + STEP_SECONDS)
        assert budget.is_idle

    check_progress(story, seeds=8, reaches=["wait", "deadline", "queue timeout", "rejection", "error", "cancellation"])
