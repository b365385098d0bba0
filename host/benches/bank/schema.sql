-- guests/bank in PostgreSQL. Run it with `psql -v accounts=N -v balance=N`.
ALTER DATABASE postgres SET default_transaction_isolation = 'serializable';

-- Free space in each page lets an update leave the index alone.
CREATE TABLE accounts (
  id bigint PRIMARY KEY,
  balance bigint NOT NULL CHECK (balance >= 0)
) WITH (fillfactor = 80);
INSERT INTO accounts SELECT id, :balance FROM generate_series(1, :accounts) AS id;
VACUUM ANALYZE accounts;

-- It updates the lower id first, because detecting a deadlock takes a second.
CREATE PROCEDURE pay(payer bigint, payee bigint, amount bigint) LANGUAGE plpgsql AS $$
DECLARE
  change bigint := CASE WHEN payer < payee THEN -amount ELSE amount END;
BEGIN
  UPDATE accounts SET balance = balance + change WHERE id = least(payer, payee);
  IF NOT FOUND THEN RAISE 'no such account'; END IF;
  UPDATE accounts SET balance = balance - change WHERE id = greatest(payer, payee);
  IF NOT FOUND THEN RAISE 'no such account'; END IF;
END $$;
