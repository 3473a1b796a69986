"""Addresses and racks of brokers."""

from __future__ import annotations

from uuid import UUID

from sprawl.cluster.metadata.addresses import HOST_LABEL, AddressBook, host_label, peer_address
from sprawl.cluster.metadata.image import BrokerImage, ListenerImage
from sprawl.cluster.metadata.voters import LISTENER, Address


def broker(*listeners: tuple[str, str, int]) -> BrokerImage:
    found = tuple(ListenerImage(name, host, port, 0) for name, host, port in listeners)
    return BrokerImage(id=1, listeners=found, rack=None, epoch=1, fenced=False, incarnation=UUID(int=1))


def test_host_label_comes_from_the_broker_registration() -> None:
    found = broker(("PLAINTEXT", "proxy", 9092), (LISTENER, "10.0.0.1", 9092), (HOST_LABEL, "machine-7", 0))
    assert host_label(found) == "machine-7"
    assert peer_address(found) == Address("10.0.0.1", 9092)


def test_host_label_defaults_to_the_broker_address() -> None:
    assert host_label(broker(("PLAINTEXT", "proxy", 9092), (LISTENER, "10.0.0.1", 9092))) == "10.0.0.1"
    assert host_label(broker(("PLAINTEXT", "10.0.0.2", 9092))) == "10.0.0.2"
    assert host_label(broker()) == ""


def test_authenticated_peer_address_is_used_until_metadata_changes() -> None:
    old, new, later = Address("10.0.0.2", 9092), Address("10.9.9.2", 9092), Address("10.0.0.3", 9092)
    recorded = {2: old}
    book = AddressBook(1)
    book.sources.append(recorded.get)
    assert book.of(2) == old
    book.mark_verified(2, new)
    assert book.of(2) == new
    recorded[2] = later
    assert book.of(2) == later


def test_all_known_addresses_are_offered_the_newest_first() -> None:
    in_image, as_voter, told, told_later = (Address(f"10.0.0.{number}", 9092) for number in range(4))
    book = AddressBook(1)
    book.sources += [{2: in_image}.get, {2: as_voter}.get]
    for address in (told, in_image, told_later):
        book.learn(2, address)
    assert book.all_of(2) == [in_image, told_later, told, as_voter]
