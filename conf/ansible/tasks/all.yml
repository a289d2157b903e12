- name: Refuse to work on a part of the directors
  ansible.builtin.assert:
    that: ansible_play_hosts | length == groups.directors | length
    fail_msg: Run it without --limit. It leaves a director alone that needs no change.
    quiet: true
