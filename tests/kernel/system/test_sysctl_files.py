"""The values that files give a sysctl."""

import pytest

from lvskeeper.kernel.system.sysctl_files import written_number

KEY = "net.netfilter.nf_conntrack_max"


@pytest.mark.parametrize(
    ("files", "number"),
    [
        ({}, None),
        ({"etc/sysctl.conf": f"# {KEY} = 1\n;{KEY}=2\n{KEY}x = 3\n"}, None),
        ({"etc/sysctl.d/a.conf.old": f"{KEY}=1"}, None),
        ({"etc/sysctl.d/a.conf": f"\r\n\t-{KEY.replace('.', '/')}\t= 5 \r\n"}, 5),
        ({"etc/sysctl.d/a.conf": f"{KEY}=1\n{KEY}=2", "run/sysctl.d/a.conf": f"{KEY}=3"}, 2),
        ({"etc/sysctl.d/a.conf": f"{KEY}=1", "run/sysctl.d/b.conf": f"{KEY}=3"}, 3),
        ({"etc/sysctl.d/z.conf": f"{KEY}=1", "etc/sysctl.conf": f"{KEY}=0"}, 0),
    ],
)
def test_the_last_assignment_of_the_boot_counts(tmp_path, files, number):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert written_number(KEY.replace(".", "/"), tmp_path) == number
