/* Makes a copy of Python's program behave as /usr/sbin/keepalived: it runs lvskeeper.
 *
 * A script would not do. start-stop-daemon --exec and pidof compare /proc/PID/exe, and callers send
 * signals while Python is still starting. A program of our own would need libpython, which not every
 * Python has. So the copy loads this library, which comes before its main function.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <string.h>

#define START "import sys; del sys.argv[0]; from lvskeeper.cli.entry import main; sys.exit(main())"

typedef int Main(int count, char **words, char **environment);
typedef int Start(Main *, int, char **, void *, void *, void *, void *);

static Main *python;

static int keepalived(int count, char **words, char **environment)
{
    int requests[] = {SIGHUP, SIGUSR1, SIGUSR2, SIGRTMIN + 2, SIGRTMAX - 1};
    for (size_t i = 0; i < sizeof requests / sizeof *requests; i++)
        signal(requests[i], SIG_IGN);
    if (count < 1)
        return 1;

    char *slash = strrchr(words[0], '/');
    char *all[count + 5];
    all[0] = PYTHON;
    all[1] = "-I";
    all[2] = "-c";
    all[3] = START;
    all[4] = strcmp(slash ? slash + 1 : words[0], "genhash") ? "keepalived" : "genhash";
    memcpy(all + 5, words + 1, count * sizeof *words);
    return python(count + 4, all, environment);
}

/* The start of every program calls this function of the C library, which then calls main. */
int __libc_start_main(Main *main, int count, char **words, void *init, void *fini, void *loader_fini,
                      void *stack_end)
{
    Start *start = (Start *)dlsym(RTLD_NEXT, "__libc_start_main");
    python = main;
    return start(keepalived, count, words, init, fini, loader_fini, stack_end);
}
