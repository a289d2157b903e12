from lvskeeper.core.ipvs.port_matching import kernel_names
from lvskeeper.core.ipvs.types import DestKey, Forward
from lvskeeper.units import parse_address

ONE, TWO = parse_address("10.0.0.1"), parse_address("10.0.0.2")
DR, TUN, NAT = Forward.DR, Forward.TUN, Forward.NAT


def test_a_port_that_has_no_effect_may_be_another() -> None:
    wanted = [(DestKey(ONE, 8000), DR), (DestKey(TWO, 8000), TUN)]
    present = {DestKey(ONE, 80), DestKey(TWO, 0)}
    assert kernel_names(wanted, present) == {
        DestKey(ONE, 8000): DestKey(ONE, 80),
        DestKey(TWO, 8000): DestKey(TWO, 0),
    }


def test_nat_uses_the_port() -> None:
    assert not kernel_names([(DestKey(ONE, 8000), NAT)], {DestKey(ONE, 80)})


def test_each_entry_is_that_of_one_server_and_first_of_the_one_with_its_port() -> None:
    wanted = [(DestKey(ONE, 81), DR), (DestKey(ONE, 80), DR), (DestKey(ONE, 82), DR)]
    assert kernel_names(wanted, {DestKey(ONE, 80)}) == {DestKey(ONE, 80): DestKey(ONE, 80)}
    assert kernel_names(wanted, {DestKey(ONE, 80), DestKey(ONE, 9)}) == {
        DestKey(ONE, 80): DestKey(ONE, 80),
        DestKey(ONE, 81): DestKey(ONE, 9),
    }
