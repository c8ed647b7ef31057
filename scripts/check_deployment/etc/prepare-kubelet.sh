# The kubelet insists on reading the kernel's log and on changing some of its settings. The guest shares the host's
# kernel and may do neither, so the kubelet gets ordinary files instead.
ln -sf /dev/null /dev/kmsg
for setting in kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys kernel/keys/root_maxbytes vm/overcommit_memory vm/panic_on_oom; do
    copy=$(mktemp --tmpdir=/run)
    echo 0 >"$copy"
    mount --bind "$copy" "/proc/sys/$setting"
done
