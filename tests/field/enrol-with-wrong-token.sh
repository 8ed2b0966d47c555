#!/usr/bin/env bash
# An edge with unsent changes gets a token of another cluster, and later a token for another name while it runs.
# Both enrolments cannot work. They must be refused, and the edge must sync as before.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-enrol.sh"

for cluster in production staging; do
    core "$cluster" --http-plain
    must at "$cluster" collection create items --policy lww
done

# with_unsent_change NAME: enrols and starts an edge, and writes the document items/NAME offline.
with_unsent_change() {
    must enrol "$1" production "$1"
    edge "$1"
    must at_edge "$1" sync
    must at_edge "$1" offline
    must at_edge "$1" put items "$1" '{}'
}

with_unsent_change shop
stop shop
refuses "a token of another cluster is refused" "belongs to cluster" enrol shop staging shop
edge shop
succeeds "the edge syncs with its own cluster" at_edge shop sync
succeeds "its change arrives" at production get items shop
stop shop

with_unsent_change van
cp van/enrolment.json before.json
refuses "a running edge does not get another name" "edge is running" enrol van production till
succeeds "its enrolment is unchanged" cmp before.json van/enrolment.json
((FAILED)) && exit
stop van
edge van
succeeds "the edge syncs after a restart" at_edge van sync
succeeds "its change arrives" at production get items van
