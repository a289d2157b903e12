/* /usr/sbin/keepalived: runs lvskeeper inside this process.
 *
 * A script would not do. start-stop-daemon --exec and pidof compare /proc/PID/exe, and callers send
 * signals while Python is still starting.
 */
#include <dlfcn.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

#define START "import sys; del sys.argv[0]; from lvskeeper.cli.entry import main; sys.exit(main())"

int main(int count, char **words)
{
    int requests[] = {SIGHUP, SIGUSR1, SIGUSR2, SIGRTMIN + 2, SIGRTMAX - 1};
    for (size_t i = 0; i < sizeof requests / sizeof *requests; i++)
        signal(requests[i], SIG_IGN);

    void *library = dlopen(LIBRARY, RTLD_NOW | RTLD_GLOBAL);
    int (*python)(int, char **) = library ? dlsym(library, "Py_BytesMain") : NULL;
    if (!python || count < 1) {
        fprintf(stderr, "keepalived: cannot start Python: %s\n", python ? "no name" : dlerror());
        return 1;
    }
    char *slash = strrchr(words[0], '/');
    char *all[count + 5];
    all[0] = PYTHON;
    all[1] = "-I";
    all[2] = "-c";
    all[3] = START;
    all[4] = strcmp(slash ? slash + 1 : words[0], "genhash") ? "keepalived" : "genhash";
    memcpy(all + 5, words + 1, count * sizeof *words);
    return python(count + 4, all);
}
