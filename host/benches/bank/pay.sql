-- One transfer between two different accounts, for `pgbench -D accounts=N -D skew=S`.
\if :skew > 0
  \set payer random_zipfian(1, :accounts, :skew)
  \set payee random_zipfian(1, :accounts, :skew)
\else
  \set payer random(1, :accounts)
  \set payee random(1, :accounts)
\endif
\set payee CASE WHEN :payee = :payer THEN :payer % :accounts + 1 ELSE :payee END
CALL pay(:payer, :payee, 1);
