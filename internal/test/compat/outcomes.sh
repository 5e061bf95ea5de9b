# The part outcomes of check.sh, which reads this file.
