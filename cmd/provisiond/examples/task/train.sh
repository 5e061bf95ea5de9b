#!/bin/sh
# A real job resumes from its last checkpoint. Keep that in a bucket, because a new machine gets no outputs back.
set -e
echo "rank $SWACTOR_INDEX of $SWACTOR_COUNT starts"
sleep 3
echo "the result of rank $SWACTOR_INDEX" >result.txt
echo "done"
