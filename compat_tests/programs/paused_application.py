"""Runs a consumer application in Python or Java while its group is paused."""

import json
import os
import re
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from itertools import cycle
from pathlib import Path

from click.testing import CliRunner
from confluent_kafka import Producer

from compat_tests.programs.building import spring_classpath
from sprawl.admin.cli import app
from sprawl.operations.errors import NOT_FOUND
from tools.bench.kafka_dist import obtain
from tools.harness.waiting import until

HERE = Path(__file__).parent
PARTITIONS = range(3)
PAUSE_SECONDS = float(os.environ.get("PAUSE_SECONDS", "1"))


def python(client, *settings):
    return lambda at, name: [sys.executable, "-P", HERE / "python_members.py", at, client, name, *settings]


def java(main, *settings):
    def command(at, name):
        dist = obtain()
        jars = dist.classpath + (f":{spring_classpath()}" if main == "SpringMembers" else "")
        classes = dist.compiled(*sorted({HERE / "java/Members.java", HERE / f"java/{main}.java"}), classpath=jars)
        words = dist.command(main, at, name, *settings, options=dist.short_lived)
        words[words.index("-cp") + 1] = f"{jars}:{classes}"
        return words

    return command


class Application:
    """A group and its topic, which have the same name."""

    def __init__(self, bootstrap, name, directory, noun="group", partitions=PARTITIONS):
        self.bootstrap = bootstrap
        self.name = name
        self.noun = noun
        self.ends = dict.fromkeys(partitions, 0)
        self._output = directory / f"{name}.out"

    @contextmanager
    def members(self, command):
        with self.started(command):
            self.until_shared()
            yield

    @contextmanager
    def started(self, command):
        with (
            self._output.open("ab") as output,
            subprocess.Popen(command(self.bootstrap, self.name), stdout=output, stderr=output) as process,
        ):
            try:
                yield
                assert process.poll() is None
            finally:
                process.kill()
                print(*self.log(), sep="\n")

    @contextmanager
    def traffic(self):
        over = threading.Event()
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True})

        def write():
            for partition in cycle(PARTITIONS):
                if over.wait(0.04 * min(PAUSE_SECONDS, 25)):
                    return
                producer.produce(self.name, b"order", partition=partition)
                self.ends[partition] += 1

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
        finally:
            over.set()
            writer.join()
        assert producer.flush(60) == 0

    def admin(self, verb, *words, may_miss=False):
        done = CliRunner().invoke(app, [self.noun, verb, self.name, *words, "-b", self.bootstrap])
        if may_miss and done.exit_code == NOT_FOUND:
            return []
        assert done.exit_code == 0, done.output
        return json.loads(done.stdout) if "-ojson" in words else done.stdout

    def member_rows(self):
        return self.admin("describe", "--members", "-ojson", may_miss=True)

    def until_shared(self):
        shares = [len(self.ends) // 3] * 3
        until("three readers", lambda: [len(row["partitions"]) for row in self.member_rows()] == shares, 120, 0.3)

    def read(self):
        lines = re.findall(r"^(\d) (\d+)\n", self._output.read_text(), re.MULTILINE)
        return {index: [int(offset) for partition, offset in lines if int(partition) == index] for index in self.ends}

    def log(self):
        return [line for line in self._output.read_text().splitlines() if not re.fullmatch(r"\d \d+", line)]

    def pause_for_a_while(self):
        self.admin("pause", "--for", "1h")
        ends, members, lines = dict(self.ends), self.member_rows(), len(self.log())
        time.sleep(PAUSE_SECONDS)
        assert all(max(offsets) <= ends[index] for index, offsets in self.read().items())
        assert self.member_rows() == members
        assert len(self.log()) - lines < 20
        self.admin("resume")

    def until_read(self, more=0):
        wanted = {index: end + more - 1 for index, end in self.ends.items()}
        until("the records", lambda: all(wanted[index] in read for index, read in self.read().items()), 120, 0.1)
