"""No diagnostic shows a password, a key or an argument of a command, however broken the file is."""

import json
import re

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st
from support.config.memory_files import MemoryFiles

from lvskeeper.config.builder import secrets
from lvskeeper.config.diagnostics.diagnostic import as_json, render_github, render_text
from lvskeeper.config.keywords import keyword as define
from lvskeeper.config.keywords.keyword import Secret
from lvskeeper.config.keywords.table import BLOCKS
from lvskeeper.config.load import load
from lvskeeper.config.values import readers
from lvskeeper.config.values.value_type import Kind

SECRET = "Xq7vWz9kRj2m"
CONF = f"""\
global_defs {{
  notify_fifo_script "/usr/bin/reader --token {SECRET}" root
}}
$PASS={SECRET}
vrrp_script check {{
  script "/usr/bin/check -p {SECRET}"
}}
vrrp_instance V1 {{
  interface eth0
  virtual_router_id 51
  authentication {{
    auth_type PASS
    auth_pass {SECRET}
  }}
  auth_hmac {{
    key 1 {SECRET}
  }}
  notify_master "/usr/bin/master {SECRET}" root root
  virtual_ipaddress {{
    192.0.2.1/24
  }}
}}
vrrp_instance V2 {{
  interface eth0
  virtual_router_id 52
  authentication {{
    auth_type PASS
    auth_pass ${{PASS}}
  }}
  virtual_ipaddress {{
    192.0.2.2/24
  }}
}}
virtual_server 192.0.2.1 443 {{
  protocol TCP
  real_server 192.0.2.9 443 {{
    MISC_CHECK {{
      misc_path "/usr/bin/check --password={SECRET} -x"
    }}
  }}
}}
SSL {{
  password {SECRET}
  key /etc/ssl/key.pem
}}
"""
YAML = f"""\
vrrp_instances:
  - name: V1
    interface: eth0
    virtual_router_id: 51
    authentication: {{auth_type: PASS, auth_pass: "{SECRET}"}}
    auth_hmac:
      key:
        - [1, {SECRET}]
        - - 2
          - {SECRET}
    notify_master: /usr/bin/master {SECRET}
    notify_backup:
      - /usr/bin/backup {SECRET}
      - root
    notify_fault: >
      /usr/bin/fault
      -p {SECRET}
    virtual_ipaddress: [192.0.2.1/24]
virtual_servers:
  - address: 192.0.2.1
    port: 443
    real_servers:
      - address: 192.0.2.9
        MISC_CHECK: {{misc_path: '/usr/bin/check -p {SECRET}'}}
"""
NOISE = ("", *" \n\"'{}#;=:$@\\[]x", " more ", " = ", "\t", "\u201c")


def reveals_no_secret(name, text):
    """Fail where a report about a file has a part of a secret."""
    parts = {SECRET[at : at + 6] for at in range(len(SECRET) - 5)}
    for output in rendered(name, text):
        assert not [part for part in parts if part in output], output


@st.composite
def mangled(draw, text):
    """Return *text* with something put before or behind a word, or without a blank."""
    places = [match.start() for match in re.finditer(r"(?<=\s)(?=\S)|(?<=\S)(?=\s)", text)]
    place, new = draw(st.sampled_from(places)), draw(st.sampled_from(NOISE))
    text = text[:place] + new + text[place + (not new and text[place].isspace()) :]
    # A secret that is glued to its keyword is part of a name.
    assume(not re.search(rf"\w(?:(?:--password=)?{SECRET}|\$\{{PASS)", text))
    return text


def rendered(name, text):
    """Return all forms of what is reported about a file."""
    found = load(name, MemoryFiles({name: text}))
    return [
        output
        for one in found.diagnostics
        for output in (
            render_text(one), render_github(one), str(one),
            json.dumps(as_json(one), ensure_ascii=False),
        )
    ]  # fmt: skip


@given(text=mangled(CONF))
def test_a_broken_file_reveals_no_secret(text):
    reveals_no_secret("a.conf", text)


@given(text=mangled(YAML))
def test_a_broken_yaml_file_reveals_no_secret(text):
    reveals_no_secret("a.yaml", text)


@pytest.mark.parametrize(
    ("line", "shown"),
    [
        (f"auth_pass {SECRET} more", "auth_pass ************ ****"),
        (f"auth_pas {SECRET}", "auth_pas ************"),
        (f"auth_pass={SECRET}", "auth_pass=************"),
        (f"auth_pass = {SECRET}", "auth_pass = ************"),
        (f"notify_mastr /x.sh {SECRET} -x", "notify_mastr /x.sh ************ **"),
        (f'notify_master "/x.sh {SECRET}" nob;dy', 'notify_master "/x.sh ************" nob;dy'),
    ],
)
def test_the_line_of_a_diagnostic_shows_the_place_of_a_secret(line, shown):
    text = f"vrrp_instance V {{\n{line}\nauthentication {{\n{line}\n}}\n}}\n"
    outputs = rendered("a.conf", text)
    assert any(f" | {shown}\n" in output for output in outputs)
    assert SECRET not in "".join(outputs)


KEYWORDS = [keyword for table in BLOCKS.values() for keyword in table.values()]


def test_a_keyword_that_looks_like_a_secret_is_marked_as_one():
    suspicious = re.compile("pass|secret|token|key|auth|bearer|credential|cookie", re.IGNORECASE)
    for keyword in KEYWORDS:
        kind = keyword.type and keyword.type.kind
        if kind is Kind.COMMAND:
            assert keyword.secret is Secret.ARGUMENTS, keyword.name
        elif kind in {Kind.TEXT, Kind.WORDS} and suspicious.search(keyword.name + keyword.args):
            assert keyword.secret, keyword.name


def test_a_name_is_equally_secret_in_all_blocks():
    """A line is hidden by its text alone, because it may stand in the wrong block."""
    by_name = {keyword.name: keyword.secret for keyword in KEYWORDS}
    assert [one.name for one in KEYWORDS if one.secret is not by_name[one.name]] == []


@pytest.fixture
def new_secret_keyword(monkeypatch):
    keyword = define.secret(
        define.value("badge", "TEXT", "A badge.", readers.text, key="router_id")
    )
    monkeypatch.setitem(BLOCKS["global_defs"], "badge", keyword)
    caches = [one for one in vars(secrets).values() if hasattr(one, "cache_clear")]
    for cache in caches:
        cache.cache_clear()
    yield
    for cache in caches:
        cache.cache_clear()


@pytest.mark.usefixtures("new_secret_keyword")
def test_the_mark_of_a_new_keyword_is_enough_to_hide_its_value():
    outputs = "".join(rendered("a.conf", f"global_defs {{\nbadge {SECRET} more\n}}\n"))
    assert "badge ************ ****" in outputs
    assert SECRET not in outputs
