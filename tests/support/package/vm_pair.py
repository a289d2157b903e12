"""The manual's pair in two VMs, and its clients."""

import contextlib
import sys
import threading
import time
from dataclasses import replace

from support.package.conf_sites import SITES
from support.pair.joined_pair import VIP

SERVICE = f"tcp {VIP} 80"
VISIT_INTERVAL = 0.05


def site(number):
    addresses = (f"eth0 192.0.2.{number + 1}/24", f"eth1 198.51.100.{number + 1}/24")
    return replace(SITES["first"], director=addresses, host_name=f"lb{number}")


def is_master(machine):
    return f" {VIP}/" in machine.run("ip address")


@contextlib.contextmanager
def visitors(network, interval=VISIT_INTERVAL):
    """Make one new connection after another; yield the list of their errors and successes."""
    done, results = threading.Event(), []

    def visit():
        while not done.wait(interval):
            began = time.strftime("%T")
            try:
                results.append(network.query(SERVICE)["server"])
            except OSError as error:
                sys.stdout.write(f"a request from {began} to {time.strftime('%T')}: {error!r}\n")
                results.append(error)

    thread = threading.Thread(target=visit)
    thread.start()
    try:
        yield results
    finally:
        done.set()
        thread.join()
