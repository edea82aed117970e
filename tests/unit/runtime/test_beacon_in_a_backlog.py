"""After a long command, a node reads what has piled up. It sends no heartbeats until it has finished."""

import time
from unittest.mock import Mock

import pytest

from quoit.node.frames import Frame, encode_frame
from quoit.node.services.long_work import STILL_WORKING
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, run, until


@pytest.mark.slow
def test_a_node_that_reads_many_short_frames_without_a_tick_says_that_it_works(tmp_path):
    async def main():
        driver, line = Driver(options(tmp_path)), Mock()
        await driver.start()
        driver.pulse.stop()
        await until(lambda: driver.node.serving)
        driver.beacon._lines = lambda: [line]
        end_s = time.monotonic() + 0.2
        is_over = False
        while not is_over:
            is_over = time.monotonic() > end_s
            driver.connections.peer_frame(2, encode_frame(Frame()))
            driver.beacon.look()
        said = list(line.say.call_args_list)
        await driver.stop(0)
        assert said and said[0].args == (STILL_WORKING,)

    run(main)
