-- leave.sh runs this in each database of the primary. It prints the unlogged tables and sequences that are in use.
set search_path = pg_catalog;

-- The file of a table whose rows were all deleted becomes empty only by a vacuum.
select format('vacuum (skip_locked) %s', oid::regclass) from pg_class
where case when relpersistence = 'u' and relkind = 'r' and pg_relation_size(oid) > 0
	then query_to_xml(format('select from only %s limit 1', oid::regclass), false, true, '')::text = '' end \gexec

select format('the unlogged %s in the database %I', oid::regclass, current_database()) from pg_class
where relpersistence = 'u' and case relkind
	when 'r' then pg_relation_size(oid) > 0
	when 'S' then pg_sequence_last_value(oid) is not null end
order by oid;
