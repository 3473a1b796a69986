"""Runs a coordinator on each partition of an internal topic that this node leads.

Consumer groups live in `__consumer_offsets` this way, and transactions in `__transaction_state`. This package knows
the partitions that the node leads. It loads them, writes decisions in order, compacts the log and steps down. Start
with `shard.py`: the interface that each kind of coordinator implements.

To coordinate a further topic:

1. Write a class that implements `CoordinatorShard`. It gets a `CoordinatorJournal` in its constructor and keeps the
   state of one partition. It decides on a request, awaits `journal.commit(records, apply)`, and then answers.
2. Build one `CoordinatorTopic` per node with the topic's settings and a function that makes a shard for a journal.
   Start it once the partitions are open, and pass metadata images to `image_changed`.
3. Request handlers call `topic.led.shard_of(key)`, which returns the shard of a key or raises the error for the client.
4. Add the topic to `Services.coordinators` in its feature (`sprawl/node/wiring/`), so that FindCoordinator and
   forwarding between nodes find its coordinators. Declare APIs with `served_by=CoordinatorOf...`
   (`sprawl/broker/handlers/served_by.py`). Their answers then wait for the proof that this node still leads
   (`sprawl/broker/handlers/proven_answers.py`).

`sprawl/broker/groups/service.py` and `sprawl/broker/groups/coordinator/coordinator_shard.py` show all of it.
"""
