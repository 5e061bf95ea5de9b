#compdef provisiond
# Completion of provisiond for zsh. Save it as _provisiond in a directory of $fpath, or load it in ~/.zshrc, after compinit:
#   eval "$(provisiond completion zsh)"

_provisiond() {
	local program=${${(Q)words[1]}/#\~\//$HOME/}
	local -a answer candidates
	answer=(${(f)"$($program __complete "${words[1,CURRENT-1]} $PREFIX" "$words" 2>/dev/null </dev/null)"})
	case $answer[1] in
	files)
		compset -P 1 '-*='
		_files
		;;
	directories) _files -/ ;;
	words)
		candidates=(${${answer[2,-1]%$'\t'}/$'\t'/:})
		_describe argument candidates
		;;
	*) return 1 ;;
	esac
}

if [[ ${funcstack[1]-} == _provisiond ]]; then # loaded from $fpath, at the first Tab
	_provisiond "$@"
else
	compdef _provisiond provisiond
fi
