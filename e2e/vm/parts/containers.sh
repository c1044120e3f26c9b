# The embedded runtime's conformance cases, on cgroup v2 and with AppArmor.
step 'the container tests'
boot 1
prints 'cgroup2fs Y' on 1 'stat -f -c %T /sys/fs/cgroup; cat /sys/module/apparmor/parameters/enabled'
# The tests' cgroup gets only the controllers that the root hands down, which systemd does once a unit needs them.
on 1 'systemd-run -q -p Delegate=yes sleep infinity'
# That case reads device rules, which only cgroup v1 shows.
on 1 'FAIRLEAD_TESTS_ON_DISK=1 container-tests embedded:: --skip the_nodes_console_is_denied' &>containers.log || fail "$(cat containers.log)"
! grep -B1 '^skipped' containers.log || fail 'container tests were skipped'
grep '^test result: ok. [1-9]' containers.log
