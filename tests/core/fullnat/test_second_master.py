"""What a master infers about its peer, polled once a second with a refresh every 40 s."""

from lvskeeper.core.fullnat.second_master import SecondMasterWatch, Signs


def seconds_with_signs(arrivals=(), silence=(), backup=()):
    watch, received = SecondMasterWatch(lambda: 40), 0
    found = {name: [] for name in Signs._fields}
    for now in range(300):
        received += now in arrivals
        watch.follow_role(now, is_alone=now not in backup)
        for name, is_set in (
            watch.on_poll(received, now, is_silent=now in silence)._asdict().items()
        ):
            if is_set:
                found[name].append(now)
    return {name: seconds for name, seconds in found.items() if seconds}


def test_the_last_entries_of_a_former_master_mean_nothing():
    assert seconds_with_signs(arrivals=range(60), backup=range(50)) == {}


def test_a_peer_is_master_until_it_misses_a_refresh():
    assert seconds_with_signs(arrivals=(30, 70)) == {
        "has_sent": [30, 70],
        "may_have_served": [30, 70, 130],
        "has_left": [130],
        "is_master": list(range(30, 130)),
    }


def test_a_silent_peer_may_have_served():
    found = seconds_with_signs(silence=range(30, 200))
    assert found == {"may_have_served": [30, 200]}


def test_a_director_that_gives_way_does_not_take_the_connections():
    assert "has_left" not in seconds_with_signs(arrivals=(30,), backup=range(40, 50))
