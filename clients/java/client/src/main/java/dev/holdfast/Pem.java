package dev.holdfast;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Reads certificates and private keys. */
final class Pem {
    private static final Pattern BLOCK =
            Pattern.compile("-----BEGIN ([A-Z0-9 ]+)-----(.*?)-----END \\1-----", Pattern.DOTALL);
    private static final int INTEGER = 0x02;
    private static final int OCTET_STRING = 0x04;
    private static final int SEQUENCE = 0x30;
    /** In the first byte of a length: the rest of that byte counts the bytes that follow. */
    private static final int LONG_FORM = 0x80;

    private Pem() {}

    static List<Certificate> certificates(String text) throws GeneralSecurityException {
        CertificateFactory factory = CertificateFactory.getInstance("X.509");
        List<Certificate> found = new ArrayList<>();
        for (Matcher block = BLOCK.matcher(text); block.find(); ) {
            if ("CERTIFICATE".equals(block.group(1))) {
                found.add(factory.generateCertificate(new ByteArrayInputStream(decode(block))));
            }
        }
        if (found.isEmpty()) {
            throw new CertificateException("it has no PEM certificate");
        }
        return found;
    }

    /** Reads the key that belongs to a public key, as PKCS#8, PKCS#1 or SEC1. */
    static PrivateKey privateKey(String text, PublicKey publicKey) throws GeneralSecurityException {
        for (Matcher block = BLOCK.matcher(text); block.find(); ) {
            String label = block.group(1);
            if (label.endsWith("PRIVATE KEY")) {
                if (block.group().contains("ENCRYPTED ") || block.group().contains(",ENCRYPTED")) {
                    throw new GeneralSecurityException("the key is encrypted; decrypt it with `openssl pkey`");
                }
                byte[] encoded = "PRIVATE KEY".equals(label) ? decode(block) : asPkcs8(decode(block), publicKey);
                PrivateKey key = KeyFactory.getInstance(publicKey.getAlgorithm())
                        .generatePrivate(new PKCS8EncodedKeySpec(encoded));
                checkPair(key, publicKey);
                return key;
            }
        }
        throw new GeneralSecurityException("it has no PEM private key");
    }

    private static byte[] decode(Matcher block) throws GeneralSecurityException {
        try {
            return Base64.getMimeDecoder().decode(block.group(2));
        } catch (IllegalArgumentException e) {
            throw new GeneralSecurityException("the PEM block " + block.group(1) + " is damaged", e);
        }
    }

    /** PKCS#8 is one of the older forms with an identifier of the algorithm, which is also the start of the public key. */
    private static byte[] asPkcs8(byte[] key, PublicKey publicKey) {
        byte[] info = publicKey.getEncoded();
        int start = 2 + ((info[1] & LONG_FORM) == 0 ? 0 : Byte.toUnsignedInt(info[1]) - LONG_FORM);
        byte[] algorithm = Arrays.copyOfRange(info, start, start + 2 + Byte.toUnsignedInt(info[start + 1]));
        return element(SEQUENCE, element(INTEGER, new byte[1]), algorithm, element(OCTET_STRING, key));
    }

    private static byte[] element(int tag, byte[]... parts) {
        int length = Arrays.stream(parts).mapToInt(part -> part.length).sum();
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        out.write(tag);
        int lengthBytes = (Integer.SIZE - Integer.numberOfLeadingZeros(length) + Byte.SIZE - 1) / Byte.SIZE;
        if (length >= LONG_FORM) {
            out.write(LONG_FORM | lengthBytes);
        }
        for (int rest = lengthBytes - 1; rest >= 0; rest--) {
            out.write(length >> (rest * Byte.SIZE));
        }
        Arrays.stream(parts).forEach(out::writeBytes);
        return out.toByteArray();
    }

    /** The two files are replaced one after the other, so they do not match for a moment. */
    private static void checkPair(PrivateKey key, PublicKey publicKey) throws GeneralSecurityException {
        Signature signature = Signature.getInstance(
                switch (key.getAlgorithm()) {
                    case "RSA" -> "SHA256withRSA";
                    case "EC" -> "SHA256withECDSA";
                    default -> key.getAlgorithm();
                });
        signature.initSign(key);
        signature.update((byte) 0);
        byte[] signed = signature.sign();
        signature.initVerify(publicKey);
        signature.update((byte) 0);
        if (!signature.verify(signed)) {
            throw new GeneralSecurityException("the key does not belong to the certificate");
        }
    }
}
