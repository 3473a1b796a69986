"""Runs a coordinator for each partition of an internal topic that a broker leads.

Groups are stored in `__consumer_offsets` this way, and transactions in `__transaction_state`. This package loads the
partitions, writes decisions in order, appends snapshots, and resigns. Start with `shard.py`, the interface that each
kind of coordinator implements.

To add a coordinator:

1. Implement `CoordinatorShard`, which holds the state of one partition and receives a `CoordinatorWriter`. It decides
   on a request, awaits `commit(records, apply)`, and then responds.
2. Build one `CoordinatorTopic` per broker, with the topic's settings and a factory for shards. Start it once the
   partitions are open, and pass metadata images to `image_changed`.
3. In request handlers, call `topic.led.shard_of(key)`, which returns the key's shard or raises the error for the
   client.
4. Add the topic to the coordinators in its feature (`sprawl/node/wiring/`), so that FindCoordinator and forwarding find
   it. Declare its APIs with `served_by=CoordinatorOf...` (`sprawl/broker/handlers/served_by.py`). Their responses then
   wait for proof that the broker is still the leader (`sprawl/broker/handlers/proven_answers.py`).

`sprawl/broker/groups/service.py` and `sprawl/broker/groups/coordinator/coordinator_shard.py` are a complete example.
"""
