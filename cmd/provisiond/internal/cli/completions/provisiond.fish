# Completion of provisiond for fish. Load it in ~/.config/fish/config.fish:
#   provisiond completion fish | source

function __provisiond_complete
    set -l program (string replace -r '^~/' "$HOME/" -- (commandline -opc)[1])
    type -q -- "$program"; or return
    set -l to_cursor (commandline -pc | string collect)
    set -l line (commandline -p | string collect)
    set -l answer ($program __complete "$to_cursor" "$line" 2>/dev/null </dev/null)
    set -l token (commandline -ct)
    switch "$answer[1]"
        case files
            # For a command that it does not know, fish completes files.
            complete -C "__provisiond_files $token"
        case directories
            __fish_complete_directories "$token"
        case words
            string join \n -- $answer[2..]
    end
end

complete -c provisiond -e
complete -c provisiond -f -a '(__provisiond_complete)'
