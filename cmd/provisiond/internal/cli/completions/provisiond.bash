# Completion of provisiond for bash. Load it in ~/.bashrc:
#   eval "$(provisiond completion bash)"

_provisiond() {
	local program=${1/#\~\//$HOME/} answer kind word description
	COMPREPLY=()
	answer=$("$program" __complete "${COMP_LINE:0:COMP_POINT}" "$COMP_LINE" 2>/dev/null </dev/null) || return 0
	{
		IFS= read -r kind
		case $kind in
		files) compopt -o default 2>/dev/null ;; # bash 3 has no compopt
		directories) compopt -o dirnames 2>/dev/null ;;
		words)
			# shellcheck disable=SC2034 # bash shows no descriptions
			while IFS=$'\t' read -r word description; do
				# In -flag=value, bash usually replaces only the value.
				[[ $COMP_WORDBREAKS != *=* ]] || word=${word#*=}
				COMPREPLY+=("$word")
			done
			;;
		esac
	} <<<"$answer"
}

complete -F _provisiond provisiond
