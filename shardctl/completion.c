/* See completion.h. */
#include "shardctl/completion.h"

#include <stdlib.h>
#include <string.h>

/* COMP_WORDS would split --flag=host:port into five words. */
static const char bash_script[] =
    "_shardctl() {\n"
    "    local line=${COMP_LINE:0:COMP_POINT} words\n"
    "    local current=${line##*[[:space:]]}\n"
    "    read -ra words <<<\"${line%\"$current\"}\"\n"
    "    local -a filter=(-X '-*')\n"
    "    [[ $current != -* ]] || filter=()\n"
    "    local names\n"
    "    names=$(\"${1/#\\~/$HOME}\" " COMPLETION_COMMAND " \"${words[@]:1}\" 2>/dev/null)\n"
    "    mapfile -t COMPREPLY < <(compgen -W \"$names\" \"${filter[@]}\" -- \"$current\")\n"
    "}\n"
    "complete -o default -F _shardctl shardctl\n";

static const char zsh_script[] =
    "#compdef shardctl\n"
    "_shardctl() {\n"
    "    local -a names\n"
    "    names=($(${~words[1]} " COMPLETION_COMMAND " ${words[2,CURRENT-1]} 2>/dev/null))\n"
    "    [[ $PREFIX == -* ]] || names=(${names:#-*})\n"
    "    compset -P '--*=' && names=()\n"
    "    compadd -a names || _files\n"
    "}\n"
    "if [[ $funcstack[1] == _shardctl ]]; then _shardctl; else compdef _shardctl shardctl; fi\n";

bool completion_print(const struct flag *flags, size_t flag_count, const char *const *names,
                      const char *previous)
{
    for (size_t i = 0; i < flag_count && strncmp(previous, "--", 2) == 0; i++) {
        if (flags[i].kind != FLAG_BOOL && strcmp(previous + 2, flags[i].name) == 0) {
            return false;
        }
    }
    for (size_t i = 0; i < flag_count; i++) {
        printf("--%s\n", flags[i].name);
    }
    printf("--help\n");
    for (; names != NULL && *names != NULL; names++) {
        printf("%s\n", *names);
    }
    return true;
}

int ctl_completion(struct ctl *ctl, int argc, char **argv)
{
    const struct ctl_spec spec = {.name = "completion",
                                  .summary = "print a shell completion script",
                                  .usage = "bash|zsh",
                                  .subcommands = CTL_NAMES("bash", "zsh"),
                                  .examples = "source <(shardctl completion bash)\n"
                                              "source <(shardctl completion zsh)",
                                  .details =
                                      "Add the line to ~/.bashrc, or to ~/.zshrc after compinit.\n"
                                      "The Debian package installs both scripts.",
                                  .positional_min = 1,
                                  .positional_max = 1};
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        if (strcmp(words[0], "bash") == 0) {
            printf("%s", bash_script);
        } else if (strcmp(words[0], "zsh") == 0) {
            printf("%s", zsh_script);
        } else {
            code = ctl_usage(ctl, "unsupported shell '%s': use bash or zsh", words[0]);
        }
    }
    free(words);
    return code;
}
