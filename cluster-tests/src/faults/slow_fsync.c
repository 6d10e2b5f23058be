// Runs PROGRAM with every fsync and fdatasync delayed by DELAY_NS, or by the nanoseconds in the file DELAY_DIR/PID if that
// exists. The capitalized names are macros; see slow_disk.rs.
//
// A seccomp filter reports these system calls to a supervisor process, which lets each continue after the delay. Unlike
// LD_PRELOAD, this also covers Go and static binaries; unlike ptrace, it does not slow other system calls down.
#define _GNU_SOURCE
#include <err.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

// Calls are delayed concurrently, as on a network volume. Beyond this many, they wait in the kernel.
#define PENDING_MAX 1024
#define NS_PER_S 1000000000
// A shortened delay takes effect within this time.
#define POLL_NS (NS_PER_S / 20)

static int64_t now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * NS_PER_S + now.tv_nsec;
}

static int64_t delay_ns(pid_t program) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", DELAY_DIR, (int)program);
    FILE *file = fopen(path, "r");
    if (!file) return DELAY_NS;
    long long ns;
    if (fscanf(file, "%lld", &ns) != 1) ns = DELAY_NS;
    fclose(file);
    return ns;
}

static _Noreturn void supervise(int listener, pid_t program) {
    static struct { uint64_t id; int64_t since_ns; } pending[PENDING_MAX];
    for (size_t head = 0, tail = 0;;) {
        int64_t left_ns = head == tail ? NS_PER_S : pending[head % PENDING_MAX].since_ns + delay_ns(program) - now_ns();
        if (head != tail && left_ns > POLL_NS) left_ns = POLL_NS;
        if (left_ns <= 0) {
            struct seccomp_notif_resp response = {
                .id = pending[head++ % PENDING_MAX].id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
            // Fails if a signal interrupted the call, which the kernel then restarts.
            ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
            continue;
        }
        struct pollfd ready = {listener, tail - head < PENDING_MAX ? POLLIN : 0, 0};
        struct timespec timeout = {left_ns / NS_PER_S, left_ns % NS_PER_S};
        struct seccomp_notif request = {0};
        if (ppoll(&ready, 1, &timeout, NULL) > 0 && ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &request) == 0) {
            pending[tail % PENDING_MAX].id = request.id;
            pending[tail++ % PENDING_MAX].since_ns = now_ns();
        }
    }
}

int main(int argc, char **argv) {
    (void)argc;
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) err(1, "no_new_privs");
    int listener = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) err(1, "seccomp");

    // The supervisor is the child, so that PROGRAM keeps the process id that the benchmark measures and kills.
    pid_t program = getpid(), supervisor = fork();
    if (supervisor < 0) err(1, "fork");
    if (supervisor == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        prctl(PR_SET_TIMERSLACK, 1);
        if (getppid() != program) return 0;
        supervise(listener, program);
    }
    argv[0] = PROGRAM;
    execv(PROGRAM, argv);
    err(1, "%s", PROGRAM);
}
