#!/bin/sh
# A real job passes these three to its launcher, and resumes from its last checkpoint.
rank=$SWACTOR_INDEX first=${SWACTOR_HOSTS_TRAIN%%,*}
size=$(echo "$SWACTOR_HOSTS_TRAIN" | awk -F, '{print NF}')
echo "rank $rank of $size starts, and rank 0 is at $first"
exec sleep 86400
